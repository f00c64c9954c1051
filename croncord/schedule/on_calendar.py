"""`@oncalendar`: the calendar events of systemd.time(7).

The `oncalendar` library parses an event and matches dates. Its iterator is not used, because it
walks up to the year 2200 on every call for an event that never occurs.
"""

import re
from datetime import UTC, date, datetime
from functools import lru_cache
from typing import TYPE_CHECKING

from croncord.errors import ScheduleError
from croncord.schedule.day_sets import day_number, from_years, span, to_date
from croncord.schedule.day_table import Base, times_of_day
from croncord.schedule.dialect import WEEKDAY_NAMES
from croncord.schedule.zones import zone_in_expression

if TYPE_CHECKING:
    from oncalendar import BaseIterator

_FORMAT = "write [WEEKDAYS] [YEAR-MONTH-DAY] [HOUR:MINUTE[:SECOND]] [ZONE], as in Mon..Fri 05:20"
_ALLOWED = {
    "day-of-week": "Mon to Sun, with ranges in that order",
    "year": "1970 to 2199",
    "month": "1 to 12",
    "day-of-month": "1 to 31, or ~1 to ~28 from the end of the month",
    "hour": "0 to 23",
    "minute": "0 to 59",
    "second": "0 to 59",
}


@lru_cache(maxsize=4096)
def calendar_base(text: str) -> Base:
    """Compile the text after `@oncalendar`. Raises ScheduleError."""
    event, zone = _split_zone(text)
    fields = calendar_fields(text)
    clock = event.split()[-1]
    wildcard = clock in {"minutely", "hourly"} or re.match(r"\*:|[^:]*:\*", clock) is not None
    times = times_of_day(fields.hours, fields.minutes, fields.seconds)._replace(wildcard=wildcard)
    dates = event.rpartition(" ")[0] if ":" in clock else event
    return Base(f"@oncalendar {event} {zone}".strip(), times, _days(dates or "daily"), zone=zone)


def calendar_fields(text: str) -> "BaseIterator":
    """Return the sets of numbers that the text after `@oncalendar` matches."""
    from oncalendar import BaseIterator, OnCalendarError  # noqa: PLC0415  # start-up time

    event, _ = _split_zone(text)
    start = datetime.fromtimestamp(0, UTC)
    try:
        BaseIterator(event, start)
        return BaseIterator(_as_systemd_reads(event), start)
    except OnCalendarError as error:
        raise ScheduleError(f"@oncalendar: {_problem(event, str(error))}") from None


def _split_zone(text: str) -> tuple[str, str]:
    """Return the event in lower case, and its time zone if it has one."""
    event, _, last = text.rpartition(" ")
    is_weekday = last[:3].title() in {name[:3] for name in WEEKDAY_NAMES}
    if not event or not last[0].isalpha() or is_weekday:
        event = text
        last = ""
    event = event.lower()
    if re.fullmatch(r"(?:semi|bi)-?annually", event):
        event = "semiannually"
    elif re.fullmatch(r"@\d{1,10}", event):
        return f"{datetime.fromtimestamp(int(event[1:]), UTC):%Y-%m-%d %H:%M:%S}", "UTC"
    return event, last and zone_in_expression("@oncalendar", last)


def _as_systemd_reads(event: str) -> str:
    """Rewrite the ranges with a step that the library reads differently.

    It takes `5..5/2` for `5/2`, and counts `~1..6/2` from 6 instead of from 1.
    """

    def rewritten(found: re.Match[str]) -> str:
        first, last, step = map(int, found.groups())
        if first == last or "~" in event[: found.start()].rpartition(" ")[2]:
            return ",".join(map(str, range(first, last + 1, step)))
        return found[0]

    return re.sub(r"(\d+)\.\.(\d+)/(\d+)", rewritten, event)


def _problem(event: str, error: str) -> str:
    if re.search(r":.*:.*\d\.\d", event):
        return "fractions of a second are not supported; write whole seconds"
    if "*/" in event:
        return "a step needs a first value instead of *, as in *:0/15 for every 15 minutes"
    field = error.removeprefix("Bad ")
    if field in _ALLOWED:
        name = field.replace("-", " ")
        return f"the {name} in {event!r} is not valid ({_ALLOWED[field]}); {_FORMAT}"
    return f"{event!r} is not a calendar event; {_FORMAT}"


@lru_cache(maxsize=1024)
def _days(event: str) -> int:
    fields = calendar_fields(event)

    def days_of_year(year: int) -> int:
        return sum(
            1 << index
            for index, day in enumerate(map(to_date, range(*_bounds(year))))
            if day.month in fields.months and fields.match_dow(day) and fields.match_dom(day)
        )

    return from_years(days_of_year) & sum(span(*_bounds(year)) for year in fields.years)


def _bounds(year: int) -> tuple[int, int]:
    return day_number(date(year, 1, 1)), day_number(date(year + 1, 1, 1))
