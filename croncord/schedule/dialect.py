"""Cron syntax: field definitions and conversion to a canonical form.

The canonical form is the input for croniter 7 and is used to compare schedules. It is lower case,
has numbers for names, and expands the ranges that croniter interprets differently from cron. A
leading `*` is preserved, because it changes the meaning of a cron field. The conversion is
idempotent.
"""

import re
from collections.abc import Sequence
from functools import lru_cache
from hashlib import blake2b
from types import MappingProxyType
from typing import NamedTuple

from croncord.errors import ScheduleError
from croncord.text.format import plural

MONTH_NAMES = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
]
WEEKDAY_NAMES = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"]
ALIASES = MappingProxyType(
    {
        "@hourly": "0 * * * *",
        "@daily": "0 0 * * *",
        "@midnight": "0 0 * * *",
        "@weekly": "0 0 * * 0",
        "@monthly": "0 0 1 * *",
        "@yearly": "0 0 1 1 *",
        "@annually": "0 0 1 1 *",
    }
)


class Field(NamedTuple):
    """A cron field and its range of values."""

    name: str
    low: int
    high: int
    spread_high: int
    """Largest value that a bare `H` picks: 28 for days, so that no month is skipped."""
    names: tuple[str, ...] = ()
    """Names of the values, starting at `low`."""


SECOND = Field("second", 0, 59, 59)
MINUTE = Field("minute", 0, 59, 59)
HOUR = Field("hour", 0, 23, 23)
DAY = Field("day of month", 1, 31, 28)
MONTH = Field("month", 1, 12, 12, tuple(n[:3].lower() for n in MONTH_NAMES))
WEEKDAY = Field("weekday", 0, 7, 6, tuple(n[:3].lower() for n in WEEKDAY_NAMES))
FIELDS = (SECOND, MINUTE, HOUR, DAY, MONTH, WEEKDAY)

_RANGE = re.compile(r"(\*|[a-z0-9]+)(?:-([a-z0-9]+))?(?:/([a-z0-9]+))?")
_SPREAD = re.compile(r"h(?:\((\d+)-(\d+)\))?(?:/(\d+))?")
_NEAREST = re.compile(r"(?:(\d+)w|w(\d+))")
_NTH = re.compile(r"([a-z0-9]+)#([a-z0-9]+)")
_LAST = re.compile(r"(?:(sun|mon|tue|wed|thu|fri|sat|\d+)#?l|l(\d+))")


def canonical_cron(text: str, hash_key: str) -> str:
    """Return the canonical form of a cron expression with 5 fields, or 6 with seconds first.

    As in Jenkins, each `H` becomes a stable number hashed from `hash_key` and the field, which
    spreads jobs over time. Raises a ScheduleError that names the invalid field.
    """
    columns = text.lower().split()
    if len(columns) > 5 and (command := _command(text)):
        raise ScheduleError(
            f"{command!r} is not part of a schedule; put the command in the job's script instead"
        )
    if len(columns) not in {5, 6}:
        raise ScheduleError(_count(len(columns)), hint=_COUNT_HINT)
    return _columns(columns, hash_key)


def _columns(columns: Sequence[str], hash_key: str) -> str:
    fields = FIELDS[-len(columns) :]
    # Without H all jobs share one cache entry, whatever their keys.
    pairs = zip(fields, columns, strict=True)
    return " ".join(_column(f, c, hash_key if "h" in c else "") for f, c in pairs)


def _command(text: str) -> str:
    """Return the command if the text is a crontab line: five valid fields, then other text."""
    columns = text.split(maxsplit=5)
    try:
        _columns([column.lower() for column in columns[:5]], "")
    except ScheduleError:
        return ""
    rest = "".join(columns[5:])
    return rest if any(map(_is_no_column, rest.lower().split())) else ""


def _is_no_column(word: str) -> bool:
    try:
        _column(WEEKDAY, word, "")
    except ScheduleError:
        return word[:3] not in WEEKDAY.names and not re.fullmatch(r"[\d/,-]+", word)
    return False


_COUNT_HINT = "For example `30 2 * * *` runs at 02:30 every day."


def _count(n: int) -> str:
    if n == 7:
        return "a year field is not supported; use start_at and end_at to limit when a job runs"
    words = f"has {plural(n, 'field')}" if n else "is empty"
    return (
        f"{words}; cron needs 5 (minute, hour, day of month, month, weekday), "
        "or 6 with seconds first"
    )


@lru_cache(maxsize=4096)
def _column(field: Field, column: str, hash_key: str) -> str:
    if column == "?":
        if field not in (DAY, WEEKDAY):
            raise _field_error(field, "? is allowed only in the day of month and weekday fields")
        return "*"
    items = [_item(field, item, hash_key) for item in column.split(",")]
    if field is DAY and len(items) > 1 and any("w" in i for i in items):
        raise _field_error(field, "W (nearest weekday) cannot be part of a list")
    marked = ["#" in i or "l" in i for i in items]
    if field is WEEKDAY and any(marked) and not all(marked):
        raise _field_error(
            field, "a list cannot mix plain weekdays, such as MON, with weekdays that use # or L"
        )
    return ",".join(items)


def _item(field: Field, item: str, hash_key: str) -> str:
    if not item:
        raise _field_error(field, "an entry between commas is empty")
    if m := _SPREAD.fullmatch(item):
        return _spread(field, item, m, hash_key)
    if field is DAY and (special := _special_day(item)):
        return special
    if field is WEEKDAY and (special := _special_weekday(item)):
        return special
    if not (m := _RANGE.fullmatch(item)):
        raise _field_error(field, _syntax_message(field, item))
    first = m[1]
    last = m[2]
    step_text = m[3]
    step = _step(field, step_text)
    if first == "*":
        if last is not None:
            raise _field_error(
                field, f"{item!r}: * cannot start a range; write * alone, or a range a-b"
            )
        return "*" if step == 1 else f"*/{step}"
    low = _number(field, first)
    if last is not None:
        return _range(field, low, _number(field, last), step)
    return _range(field, low, top(field) if step_text else low, step)


def top(field: Field) -> int:
    """Return the largest number that `*` covers: 6 for weekdays, where 7 is Sunday again."""
    return 6 if field is WEEKDAY else field.high


def _range(field: Field, low: int, high: int, step: int) -> str:
    """Format a range so that croniter interprets it as cron does.

    croniter treats `a-a` as the whole field and miscounts a stepped range that wraps around
    (`23-5/2`), so the first becomes `a` and the second a list.
    """
    if field is WEEKDAY:
        if high == 7 and low != 7 and step == 1:
            return "0-6" if low == 0 else f"{low}-0"
        size = 7
        if high == 7 and low < 7:
            return ",".join(str(d % 7) for d in range(low, 8, step))
        low, high = low % 7, high % 7
    else:
        size = field.high - field.low + 1
    if low == high:
        return str(low)
    if low < high:
        return f"{low}-{high}" if step == 1 else f"{low}-{high}/{step}"
    if step == 1:
        return f"{low}-{high}"
    span = range(low, high + size + 1, step)
    return ",".join(str((v - field.low) % size + field.low) for v in span)


def _step(field: Field, text: str | None) -> int:
    if text is None:
        return 1
    if not text.isdigit() or int(text) == 0:
        raise _field_error(field, f"the step {text!r} is not a whole number above 0")
    return int(text)


def _number(field: Field, text: str) -> int:
    if text in field.names:
        return field.low + field.names.index(text)
    if not text.isdigit():
        raise _field_error(field, _syntax_message(field, text))
    value = int(text)
    if not field.low <= value <= field.high:
        raise _field_error(field, f"{value} is not between {field.low} and {field.high}")
    return value


def _spread(field: Field, item: str, m: re.Match[str], hash_key: str) -> str:
    low = field.low
    high = field.spread_high
    if m[1] is not None:
        low = int(m[1])
        high = int(m[2])
        if not field.low <= low <= high <= top(field):
            bounds = f"{field.low}-{top(field)}"
            raise _field_error(
                field, f"{item!r}: the range of H must be ascending and within {bounds}"
            )
    step = _step(field, m[3])
    width = high - low + 1
    seed = f"{field.name}:{hash_key}".encode()
    drawn = int.from_bytes(blake2b(seed, digest_size=8).digest(), "big")
    if m[3] is None:
        return str(low + drawn % width)
    return _range(field, low + drawn % min(step, width), high, step)


def _special_day(item: str) -> str | None:
    if item == "l":
        return "l"
    if item == "lw":
        return "31w"  # the evaluator moves a day beyond the month's end back to its last day
    if m := _NEAREST.fullmatch(item):
        return f"{_number(DAY, m[1] or m[2])}w"
    if item.startswith("l-"):
        raise _field_error(
            DAY, f"{item.upper()!r}: counting back from the last day is not supported"
        )
    if m := re.fullmatch(r"(\d+)-l", item):
        return _range(DAY, _number(DAY, m[1]), 31, 1)
    return None


def _special_weekday(item: str) -> str | None:
    if item == "l":
        raise _field_error(
            WEEKDAY, "L must follow a weekday, as in 5L for the last Friday of the month"
        )
    if m := _NTH.fullmatch(item):
        day = _number(WEEKDAY, m[1]) % 7
        if m[2] == "l":
            return f"l{day}"
        if m[2] not in {"1", "2", "3", "4", "5"}:
            raise _field_error(
                WEEKDAY,
                f"{item!r}: # must be followed by 1 to 5, as in MON#2 for the second Monday of the month",
            )
        return f"{day}#{m[2]}"
    if m := _LAST.fullmatch(item):
        return f"l{_number(WEEKDAY, m[1] or m[2]) % 7}"
    return None


_SYNTAX_ERRORS = (
    (
        re.compile(r"r(\(.*\))?(/\d+)?"),
        "R (random) is not supported, because all nodes must compute the same times; use H, which picks a fixed value for each job",
    ),
    (
        re.compile(r".*~.*"),
        "random ranges (~) are not allowed; to pick a fixed value for each job, use H, as in H(6-15)",
    ),
    (re.compile(r"-.*"), "negative numbers are not allowed"),
    (re.compile(r"h.*"), "H must be written as H, H/n, H(a-b) or H(a-b)/n"),
    (re.compile(r".*\?.*"), "? must be the only value in the day of month or weekday field"),
    (
        re.compile(r"lw?"),
        "L is allowed only in the day of month field or after a weekday, as in 5L",
    ),
)


def _syntax_message(field: Field, text: str) -> str:
    """Return the error message for a field item with invalid syntax."""
    for shape, why in _SYNTAX_ERRORS:
        if shape.fullmatch(text):
            return f"{text!r}: {why}"
    kind = f"{field.low}-{field.high}"
    if field.names:
        kind += f" or {field.names[0].upper()}-{field.names[-1].upper()}"
    return f"{text!r} is not valid; write *, {kind}, a range a-b, a step */n, or a list"


def _field_error(field: Field, message: str) -> ScheduleError:
    return ScheduleError(f"{field.name}: {message}")
