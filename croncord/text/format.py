# Replicated state: CONTRIBUTING.md says how to change it.
"""Numbers with their nouns. Some of the results are stored, so the output must not change."""


def plural(number: int, noun: str) -> str:
    """Return `1 job`, `1234 jobs`."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def count(number: int, one: str, many: str = "") -> str:
    """Return `1 job`, `1,234 jobs`."""
    return f"{number:,} {one if number == 1 else many or one + 's'}"
