"""Suggestions for a misspelled word. `difflib` is loaded late, because a worker rarely needs it."""

from collections.abc import Iterable


def close_matches(word: str, known: Iterable[str], n: int = 3, cutoff: float = 0.6) -> list[str]:
    from difflib import get_close_matches  # noqa: PLC0415 - see above

    return get_close_matches(word, known, n, cutoff)


def similarity(one: str, other: str) -> float:
    from difflib import SequenceMatcher  # noqa: PLC0415 - see above

    return SequenceMatcher(None, one, other).ratio()
