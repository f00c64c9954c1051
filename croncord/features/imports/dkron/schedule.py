"""Conversion of Dkron schedules: six fields with seconds first, and `@` keywords.

Dkron parses them with robfig/cron 3 (see Dkron's "Cron Specification"), where only `*`, `?` and
`*/1` count as a wildcard. If both day fields are restricted, either may match. Vixie cron and
CronCord also treat `*/2` as a wildcard, so such a field is expanded to a list where the difference
matters.
"""

import re
from datetime import UTC, datetime
from typing import NamedTuple

from croncord.errors import ScheduleError
from croncord.features.imports.source_job import Refused, SourceTimes
from croncord.features.imports.timing import Once, WallTimes
from croncord.schedule import zone_info

_KEYWORDS = {
    "@yearly": "0 0 0 1 1 *",
    "@annually": "0 0 0 1 1 *",
    "@monthly": "0 0 0 1 * *",
    "@weekly": "0 0 0 * * 0",
    "@daily": "0 0 0 * * *",
    "@midnight": "0 0 0 * * *",
    "@hourly": "0 0 * * * *",
    "@minutely": "0 * * * * *",
}
_ZONE = re.compile(r"(?:CRON_)?TZ=(\S+)\s+(.*)")
_FIELDS = ((0, 59), (0, 59), (0, 23), (1, 31), (1, 12), (0, 6))
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_WEEKDAYS = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_ITEM = re.compile(r"(\*|\?|[a-z0-9]+)(?:-([a-z0-9]+))?(?:/([0-9]+))?")
_UNITS = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 1e-3, "us": 1e-6, "µs": 1e-6, "ns": 1e-9}
_DURATION = re.compile(r"(\d+\.?\d*|\.\d+)(h|ms|us|µs|ns|m|s)")
_DURATION_CHARACTERS_MAX = 64
"""Searching a text for `_DURATION` takes cubic time."""
_DAY = 3
_WEEKDAY = 5


class ConvertedSchedule(NamedTuple):
    """A Dkron schedule converted for a CronCord job."""

    expression: str
    timezone: str
    times: SourceTimes | None
    remark: str = ""


def fill_in(schedule: str, name: str) -> str:
    """Replace each `~` in a schedule with the number that Dkron derives from the job's name."""
    if schedule.lstrip().startswith("@"):
        return schedule
    name_hash = sum(map(ord, name))
    numbers = [
        name_hash % 60,
        name_hash % 60,
        name_hash % 24,
        name_hash % 28 + 1,
        name_hash % 12 + 1,
        name_hash % 7,
    ]
    zone = _ZONE.fullmatch(schedule)
    columns = (zone[2] if zone else schedule).split()
    if len(columns) != len(numbers):
        return schedule
    filled = " ".join(
        column.replace("~", str(number)) for column, number in zip(columns, numbers, strict=True)
    )
    return f"TZ={zone[1]} {filled}" if zone else filled


def read_schedule(text: str, timezone: str) -> ConvertedSchedule:
    """Convert a Dkron schedule. Raises Refused."""
    text = text.strip()
    if match := _ZONE.fullmatch(text):
        timezone = match[1]
        text = match[2].strip()
    if text in ("", "@manually"):
        return ConvertedSchedule("@manual", timezone, None)
    word, _, rest = text.partition(" ")
    if word == "@every":
        seconds = go_seconds(rest)
        if seconds < 1 or seconds != int(seconds):
            raise Refused(
                f"@every {rest}: the interval must be a whole number of seconds, at least 1"
            )
        remark = "the @every interval counts from the time of the import, not from the time when Dkron started"
        return ConvertedSchedule(f"@every {int(seconds)}s", timezone, None, remark)
    if word in ("@at", "@after"):
        return _once(word, rest, timezone)
    if text.startswith("@"):
        if text not in _KEYWORDS:
            raise Refused(f"unknown schedule {text}")
        text = _KEYWORDS[text]
    return _cron(text, timezone)


def _once(word: str, rest: str, timezone: str) -> ConvertedSchedule:
    moment, _, grace = rest.strip().partition(" ")
    try:
        at = datetime.fromisoformat(moment)
        if at.tzinfo is None:
            raise ValueError  # noqa: TRY301 - reported below like any other invalid time
    except ValueError:
        raise Refused(f"{word} {rest}: {moment!r} is not a timestamp with a UTC offset") from None
    timestamp = at.astimezone(UTC).isoformat().replace("+00:00", "Z")
    remark = ""
    if grace:
        remark = f"the grace period {grace.lstrip('<')} is not imported; the misfire policy applies instead"
    return ConvertedSchedule(f"@at {timestamp}", timezone, Once(at), remark)


def go_seconds(text: str) -> float:
    """Return the seconds of a Go duration such as `1h30m10s`. Raises Refused."""
    text = text.strip()
    parts = list(_DURATION.finditer(text[:_DURATION_CHARACTERS_MAX]))
    if not parts or "".join(part[0] for part in parts) != text:
        raise Refused(f"{text!r} is not a duration such as 1h30m")
    return sum(float(part[1]) * _UNITS[part[2]] for part in parts)


def _cron(text: str, timezone: str) -> ConvertedSchedule:
    columns = text.lower().split()
    if len(columns) == 5:
        columns = ["0", *columns]
    if len(columns) != 6:
        raise Refused(f"the schedule {text!r} has {len(columns)} fields, not 6")
    try:
        zone = zone_info(timezone)
    except ScheduleError as error:
        raise Refused(f"timezone: {error.message}") from None
    sets = []
    stars = []
    for column, (low, high) in zip(columns, _FIELDS, strict=True):
        numbers, is_star = _numbers(column, low, high)
        sets.append(numbers)
        stars.append(is_star)
    either = not (stars[_DAY] or stars[_WEEKDAY])
    for i in (_DAY, _WEEKDAY):
        if either and columns[i].startswith(("*", "?")):
            columns[i] = ",".join(map(str, sorted(sets[i])))
    if columns[0] == "0":
        columns = columns[1:]
    times = WallTimes(
        zone=zone,
        seconds=sets[0],
        minutes=sets[1],
        hours=sets[2],
        days=sets[3],
        months=sets[4],
        weekdays=sets[5],
        either_day=either,
    )
    return ConvertedSchedule(" ".join(columns), timezone, times)


def _numbers(column: str, low: int, high: int) -> tuple[frozenset[int], bool]:
    found: set[int] = set()
    is_star = False
    for item in column.split(","):
        match = _ITEM.fullmatch(item)
        if not match:
            raise Refused(f"cannot parse {item!r} in the schedule")
        step = int(match[3] or 1)
        if match[1] in ("*", "?"):
            first = low
            last = high
            is_star = is_star or step == 1
        elif match[2]:
            first = _number(match[1], high)
            last = _number(match[2], high)
        elif match[3]:  # `5/15` starts at 5, and continues to the highest value
            first = _number(match[1], high)
            last = high
        else:
            first = last = _number(match[1], high)
        if step < 1 or not low <= first <= last <= high:
            raise Refused(f"{item!r} in the schedule is outside the range {low} to {high}")
        found.update(range(first, last + 1, step))
    return frozenset(found), is_star


def _number(text: str, high: int) -> int:
    if text.isdecimal():
        return int(text)
    names = {12: _MONTHS, 6: _WEEKDAYS}.get(high, ())
    if text not in names:
        raise Refused(f"{text!r} in the schedule is not a number")
    return names.index(text) + (high == 12)
