"""Parsing of user-entered times, with a UTC offset or in a given time zone."""

import re
from datetime import UTC, date, datetime, timedelta

from croncord.errors import ScheduleError
from croncord.schedule.kinds import to_datetime, to_seconds
from croncord.schedule.zones import Zone, zone

_DATE = re.compile(r"\d{4}-\d\d-\d\d")


def instant_in(
    text: str | date, tz: str | None, *, is_end: bool = False, field: str = "time"
) -> datetime:
    """Parse a time to UTC. Without an offset it is in `tz`, or in the host's zone for None.

    A date alone means midnight; with `is_end`, the end of that day. Raises ScheduleError on `field`
    for invalid text or a year out of range, and on `timezone` for an unknown zone.
    """
    written = text.strip() if isinstance(text, str) else text.isoformat()
    try:
        moment = datetime.fromisoformat(written)
    except ValueError:
        example = "2027-01-31, 2027-01-31 09:00 or 2027-01-31T09:00:00Z"
        message = f"{written[:64]!r} is not a time such as {example}"
        raise ScheduleError(message, field=field) from None
    if not 1970 < moment.year < 2199:
        raise ScheduleError(f"{written}: the year must be from 1971 to 2198", field=field)
    if is_end and _DATE.fullmatch(written):
        moment += timedelta(days=1)
    if moment.tzinfo is not None or tz is None:
        return moment.astimezone(UTC)
    placed = to_datetime(wall_second(moment.replace(microsecond=0), zone(tz)))
    return placed + timedelta(microseconds=moment.microsecond)


def wall_second(moment: datetime, place: Zone) -> int:
    """Convert a local time to Unix seconds.

    A time that a clock change skips maps to the end of the gap, and a repeated time to its first
    occurrence.
    """
    wall = to_seconds(moment.replace(tzinfo=UTC))
    here = place.stretch(wall - 86400)
    while wall - here.offset >= here.end:
        here = place.stretch(here.end)
    return max(wall - here.offset, here.start)


def first_reached(moment: datetime, place: Zone, past_updates: int = 0) -> int:
    """Like `wall_second`, on a clock that each later update of the zone's rules has corrected."""
    found = wall_second(moment, place)
    for rules, until in reversed(place.earlier[past_updates:]):
        before = wall_second(moment, rules)
        found = before if before <= until else max(found, until + 1)
    return found
