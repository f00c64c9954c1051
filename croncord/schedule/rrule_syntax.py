"""Parser for `@rrule`: a DTSTART and a recurrence rule of RFC 5545.

dateutil's parser is not used: it reads the host's time zones and the clock, and accepts values
such as INTERVAL=0 on which its iterator never ends.
"""

import contextlib
import re
from datetime import datetime
from typing import NamedTuple

from croncord.errors import ScheduleError
from croncord.schedule.day_sets import YEARS, Unit
from croncord.schedule.zones import zone_in_expression

_EXAMPLE = "DTSTART:20270505T070000 RRULE:FREQ=MONTHLY;BYDAY=1WE"
_WEEKDAYS = ("MO", "TU", "WE", "TH", "FR", "SA", "SU")
_UNITS: dict[str, Unit] = {"DAILY": "day", "WEEKLY": "week", "MONTHLY": "month", "YEARLY": "year"}
_RANGES = {
    "INTERVAL": (1, 10_000),
    "COUNT": (1, 1_000_000_000),
    "BYMONTH": (1, 12),
    "BYWEEKNO": (-53, 53),
    "BYYEARDAY": (-366, 366),
    "BYMONTHDAY": (-31, 31),
    "BYHOUR": (0, 23),
    "BYMINUTE": (0, 59),
    "BYSECOND": (0, 59),
    "BYSETPOS": (-366, 366),
}
_PARTS = ("FREQ", "UNTIL", "WKST", "BYDAY", *_RANGES)


class DayParts(NamedTuple):
    """The parts of a rule that select days within each period. Monday is 0."""

    unit: Unit
    week_start: int
    months: tuple[int, ...]
    weeks: tuple[int, ...]
    year_days: tuple[int, ...]
    month_days: tuple[int, ...]
    weekdays: tuple[tuple[int, int], ...]
    """Pairs of (weekday, occurrence); occurrence 0 is each."""
    positions: tuple[int, ...]


class Recurrence(NamedTuple):
    """A rule, completed with the values that DTSTART implies."""

    text: str
    start: datetime
    """Naive."""
    zone: str
    interval: int
    limit: int | None
    """COUNT."""
    until: datetime | None
    """Naive, or in UTC."""
    days: DayParts
    hours: tuple[int, ...]
    minutes: tuple[int, ...]
    seconds: tuple[int, ...]


def parse_rrule(text: str) -> Recurrence:
    """Parse the text after `@rrule`. Raises a ScheduleError that names the invalid part."""
    start_line, rule_line = _lines(text)
    start, zone = _start(start_line)
    parts = _parts(rule_line)
    written = start.isoformat().replace("-", "").replace(":", "")
    zoned = f":{written}Z" if zone == "UTC" else f"{zone and ';TZID='}{zone}:{written}"
    rule = Recurrence(
        text=f"DTSTART{zoned} RRULE:{rule_line}",
        start=start,
        zone=zone,
        interval=next(iter(_numbers(parts, "INTERVAL")), 1),
        limit=next(iter(_numbers(parts, "COUNT")), None),
        until=_time("UNTIL", parts["UNTIL"], "T235959") if "UNTIL" in parts else None,
        days=_day_parts(parts, start),
        hours=_numbers(parts, "BYHOUR") or (start.hour,),
        minutes=_numbers(parts, "BYMINUTE") or (start.minute,),
        seconds=_numbers(parts, "BYSECOND") or (start.second,),
    )
    if rule.limit and rule.until:
        raise _error("COUNT and UNTIL cannot be combined; remove one")
    if rule.limit and start.year < YEARS[0]:
        raise _error(f"COUNT needs a DTSTART in {YEARS[0]} or later; use UNTIL instead")
    if rule.days.positions and len(rule.hours) * len(rule.minutes) * len(rule.seconds) > 1:
        raise _error("BYSETPOS supports only one time of day; write one schedule for each time")
    return rule


def _lines(text: str) -> tuple[str, str]:
    starts = []
    rules = []
    for line in re.sub(r"(?i) ?([;,=:]) ?(?! ?(?:dtstart|rrule))", r"\1", text).split():
        upper = line.upper()
        if upper.startswith("DTSTART"):
            starts.append(line)
        elif upper.startswith(("RRULE:", *_PARTS)):
            rules.append(upper.removeprefix("RRULE:").rstrip(";"))
        elif upper.startswith(("EXDATE", "EXRULE", "RDATE")):
            raise _error(
                "EXDATE, EXRULE and RDATE are not supported; skip dates with a calendar, "
                "and add dates with @at"
            )
        else:
            raise _error(f"{line!r} is neither DTSTART nor RRULE; write for example {_EXAMPLE}")
    for name, found in (("DTSTART", starts), ("RRULE", rules)):
        if len(found) != 1:
            problem = "can be given only once" if found else "is required"
            raise _error(f"{name} {problem}, as in {_EXAMPLE}")
    return starts[0], rules[0]


def _start(line: str) -> tuple[datetime, str]:
    plain = re.sub(r'(?i);VALUE=DATE(?:-TIME)?|"', "", line).rstrip(";")
    found = re.fullmatch(r"(?i)DTSTART(?:;TZID=([^:]+))?:(.*)", plain)
    if not found:
        raise _error(
            f"{line!r} is not valid; write DTSTART:20270505T070000 or "
            "DTSTART;TZID=Europe/Berlin:20270505T070000"
        )
    start = _time("DTSTART", found[2].upper(), "T000000")
    if start.year > YEARS[-1]:
        raise _error(f"DTSTART must be in {YEARS[-1]} or earlier")
    if start.tzinfo and found[1]:
        raise _error("DTSTART has both a TZID and Z for UTC; remove one")
    zone = "UTC" if start.tzinfo else found[1]
    return start.replace(tzinfo=None), zone_in_expression("@rrule", zone) if zone else ""


def _time(name: str, text: str, default_time: str) -> datetime:
    if re.fullmatch(r"\d{8}(?:T(?!24)\d{6}Z?)?", text):
        with contextlib.suppress(ValueError):
            return datetime.fromisoformat(text if "T" in text else text + default_time)
    raise _error(f"{name}: {text!r} is not a time such as 20270505T070000")


def _parts(line: str) -> dict[str, str]:
    parts: dict[str, str] = {}
    for part in line.split(";"):
        name, _, value = part.partition("=")
        if name not in _PARTS:
            raise _error(f"{name!r} is not a rule part; use {', '.join(_PARTS)}")
        if name in parts:
            raise _error(f"{name} is given twice; remove one")
        parts[name] = value
    if parts.get("FREQ") not in _UNITS:
        raise _error(
            f"FREQ must be one of {', '.join(_UNITS)}; for several runs a day, "
            "add BYHOUR or BYMINUTE, or use @every"
        )
    return parts


def _numbers(parts: dict[str, str], name: str) -> tuple[int, ...]:
    if name not in parts:
        return ()
    low, high = _RANGES[name]
    items = parts[name].split(",") if name.startswith("BY") else [parts[name]]
    for item in items:
        number = int(item) if re.fullmatch(r"[+-]?\d+", item) else None
        if number is None or not low <= number <= high or (low < 0 and number == 0):
            allowed = f"1 to {high}, or from -1 to {low}" if low < 0 else f"{low} to {high}"
            raise _error(f"{name}: {item!r} is not a number from {allowed}")
    return tuple(sorted(set(map(int, items))))


def _day_parts(parts: dict[str, str], start: datetime) -> DayParts:
    unit = _UNITS[parts["FREQ"]]
    months = _numbers(parts, "BYMONTH")
    for name in ("BYWEEKNO", "BYYEARDAY"):
        if name in parts and unit != "year":
            raise _error(f"{name} requires FREQ=YEARLY")
    week_start = parts.get("WKST", "MO")
    if week_start not in _WEEKDAYS:
        raise _error(f"WKST: {week_start!r} is not one of {', '.join(_WEEKDAYS)}")
    most = {"month": 5, "year": 5 if months else 53}.get(unit, 0)
    weekdays = parts["BYDAY"].split(",") if "BYDAY" in parts else []
    days = DayParts(
        unit,
        _WEEKDAYS.index(week_start),
        months,
        _numbers(parts, "BYWEEKNO"),
        _numbers(parts, "BYYEARDAY"),
        _numbers(parts, "BYMONTHDAY"),
        tuple(sorted({_weekday(it, most) for it in weekdays})),
        _numbers(parts, "BYSETPOS"),
    )
    if unit == "day" or days.weeks or days.year_days or days.month_days or days.weekdays:
        return days
    if unit == "week":
        return days._replace(weekdays=((start.weekday(), 0),))
    if unit == "year" and not months:
        months = (start.month,)
    return days._replace(months=months, month_days=(start.day,))


def _weekday(item: str, most: int) -> tuple[int, int]:
    number = item[:-2]
    name = item[-2:]
    if name not in _WEEKDAYS or not re.fullmatch(r"(?:[+-]?\d+)?", number):
        raise _error(f"BYDAY: {item!r} is not a weekday such as MO, 1WE or -1FR")
    if number and not most:
        raise _error(f"BYDAY: the number in {item} requires FREQ=MONTHLY or FREQ=YEARLY")
    if number and not 1 <= abs(int(number)) <= most:
        raise _error(f"BYDAY: the number in {item} must be from 1 to {most}, or from -1 to -{most}")
    return _WEEKDAYS.index(name), int(number or 0)


def _error(message: str) -> ScheduleError:
    return ScheduleError(f"@rrule: {message}")
