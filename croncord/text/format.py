# Replicated state: CONTRIBUTING.md says how to change it.
"""Counts and lists in sentences. Some of the results are stored, so the output must not change."""

from collections.abc import Sequence


def plural(number: int, noun: str) -> str:
    """Return `1 job`, `1234 jobs`."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def count(number: int, one: str, many: str = "") -> str:
    """Return `1 job`, `1,234 jobs`."""
    return f"{number:,} {one if number == 1 else many or one + 's'}"


def series(words: Sequence[str], conjunction: str = "and") -> str:
    """Return `a`, `a and b`, `a, b and c`."""
    *first, last = words
    return f"{', '.join(first)} {conjunction} {last}" if first else last
