"""Unified diffs at a bounded cost. `difflib` alone needs minutes for some large inputs."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from difflib import Match, SequenceMatcher
from itertools import accumulate, compress, count
from operator import ne
from typing import Final

_CONTEXT: Final = 3
_COMPARED_LINES_MAX: Final = 20_000
_STEPS_MAX: Final = 200_000


class _BoundedMatcher(SequenceMatcher[str]):
    """Finds no more matches after `_STEPS_MAX`, which makes a diff longer but keeps it correct."""

    def __init__(self, before: Sequence[str], after: Sequence[str]) -> None:
        super().__init__(None, before, after)
        # difflib does not search for lines that make up over 1% of a long text.
        frequent = len(after) // 100 + 1 if len(after) >= 200 else len(after)
        searched = {line: times for line, times in Counter(after).items() if times <= frequent}
        self._steps = [0, *accumulate(1 + searched.get(line, 0) for line in before)]
        self._steps_left = _STEPS_MAX

    def find_longest_match(
        self, alo: int = 0, ahi: int | None = None, blo: int = 0, bhi: int | None = None
    ) -> Match:
        self._steps_left -= self._steps[-1 if ahi is None else ahi] - self._steps[alo]
        if self._steps_left < 0:
            return Match(alo, blo, 0)
        return super().find_longest_match(alo, ahi, blo, bhi)


def unified_diff(before: Sequence[str], after: Sequence[str]) -> Iterator[str]:
    """Yield the lines of the diff, with its header; nothing if the texts are equal."""
    if before == after:
        return
    shorter = min(len(before), len(after))
    head = _equal_lines(before, after, shorter)
    tail = _equal_lines(reversed(before), reversed(after), shorter - head)
    head, tail = max(head - _CONTEXT, 0), max(tail - _CONTEXT, 0)
    before, after = before[head : len(before) - tail], after[head : len(after) - tail]
    hunks: Iterable[Sequence[tuple[str, int, int, int, int]]]
    if max(len(before), len(after)) > _COMPARED_LINES_MAX:
        hunks = [[("replace", 0, len(before), 0, len(after))]]
    else:
        hunks = _BoundedMatcher(before, after).get_grouped_opcodes(_CONTEXT)
    yield from ("--- before", "+++ after")
    for hunk in hunks:
        _, old_start, _, new_start, _ = hunk[0]
        _, _, old_end, _, new_end = hunk[-1]
        old = _range(head + old_start, head + old_end)
        new = _range(head + new_start, head + new_end)
        yield f"@@ -{old} +{new} @@"
        for tag, old_start, old_end, new_start, new_end in hunk:
            yield from ((" " if tag == "equal" else "-") + it for it in before[old_start:old_end])
            if tag != "equal":
                yield from (f"+{it}" for it in after[new_start:new_end])


def _equal_lines(before: Iterable[str], after: Iterable[str], at_most: int) -> int:
    return min(at_most, next(compress(count(), map(ne, before, after)), at_most))


def _range(start: int, end: int) -> str:
    length = end - start
    return str(end) if length == 1 else f"{start + bool(length)},{length}"
