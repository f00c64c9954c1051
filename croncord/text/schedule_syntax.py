# Replicated state: CONTRIBUTING.md says how to change it.
"""The checks of schedule expressions that the replicated state needs.

They are outside `croncord.schedule`, which reads time zone data that can differ between nodes.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from types import MappingProxyType

from croncord.errors import ScheduleError

MAX_LENGTH = 256
MAX_PERIOD_SECONDS = 40 * 365 * 86400

_UNITS = MappingProxyType({"w": 604800, "d": 86400, "h": 3600, "m": 60, "s": 1})
DURATION = re.compile(r"(?:(\d+)w)?(?:(\d+)d)?(?:(\d+)h)?(?:(\d+)m)?(?:(\d+)s)?")


@lru_cache(maxsize=65536)
def is_extended(expr: str) -> bool:
    """Whether `expr` uses `B`, `every`, `roll`, `shift`, `@oncalendar` or `@rrule`."""
    pattern = r"^\s*@(?:oncalendar|rrule)\b|\s(?:every|roll|shift)\b|^[^@]*(?<![a-z])b\b"
    return re.search(pattern, expr.lower()) is not None


def after_end_seconds(exprs: Iterable[str]) -> int | None:
    """Return the delay of the `@after-end` among the expressions. Raises ScheduleError."""
    expr = next(filter(is_after_end, exprs), None)
    if expr is None:
        return None
    check_text(expr)
    word, _, rest = expr.strip().partition(" ")
    if word.lower() != "@after-end":
        raise ScheduleError(f"{word!r} is not a known schedule; did you mean @after-end?")
    return period_seconds("@after-end", rest.strip())


def is_after_end(expr: str) -> bool:
    return expr.lstrip().lower().startswith("@after-end")


def check_text(expr: str) -> None:
    """Raise ScheduleError if `expr` is empty, too long or not printable ASCII."""
    if not isinstance(expr, str):
        raise ScheduleError("must be text")
    if len(expr) > MAX_LENGTH:
        raise ScheduleError(f"is {len(expr)} characters long; at most {MAX_LENGTH} are allowed")
    invalid_char = next((c for c in expr if not (" " <= c <= "~" or c == "\t")), None)
    if invalid_char is not None:
        raise ScheduleError(
            f"contains the character U+{ord(invalid_char):04X}; only printable ASCII is allowed"
        )
    if not expr.strip():
        raise ScheduleError("is empty", hint="Write `@manual` for a job without a schedule.")


def period_seconds(word: str, text: str) -> int:
    """Parse the duration that follows `word`. Raises ScheduleError."""
    m = DURATION.fullmatch(text.lower().replace(" ", ""))
    if not m or not any(m.groups()):
        raise ScheduleError(
            f"{word}: {text!r} is not a duration; write whole numbers with w, d, h, m, s "
            "in that order, as in 90s, 1h30m or 2d"
        )
    counts = (int(n or 0) for n in m.groups())
    seconds = sum(n * unit for n, unit in zip(counts, _UNITS.values(), strict=True))
    if not 1 <= seconds <= MAX_PERIOD_SECONDS:
        raise ScheduleError(f"{word}: the time between runs must be from 1s to 40 years")
    return seconds
