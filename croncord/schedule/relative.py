"""Parsing of past times such as `12h`, `90 min ago`, `yesterday 18:00` and `last night`."""

import re
from datetime import UTC, datetime, time, timedelta
from typing import Final

from croncord.errors import ScheduleError
from croncord.schedule.instants import instant_in
from croncord.schedule.zones import zone_info
from croncord.text.parsing import parse_seconds

_NIGHT_START: Final = "yesterday 18:00"
_NIGHT_END: Final = "today 08:00"
_DAY: Final = re.compile(
    r"(today|yesterday)(?: (?:at )?([01]?[0-9]|2[0-3]):([0-5][0-9])(?::([0-5][0-9]))?)?"
)
_EARLIEST: Final = datetime(1971, 1, 1, tzinfo=UTC)


def past_instant(text: str, tz: str | None, now: datetime, *, field: str) -> datetime:
    """Parse a relative or ISO 8601 time to UTC. `tz` is None for the host's zone.

    Raises ScheduleError on `field`.
    """
    written = expand_relative(text, tz, now, field=field).strip()
    try:
        datetime.fromisoformat(written)
    except ValueError:
        examples = "2027-01-31, 2027-01-31 09:00, 12h, 7d, yesterday 18:00 or last night"
        message = f"{written[:64]!r} is not a time such as {examples}"
        raise ScheduleError(message, field=field) from None
    return instant_in(written, tz, field=field)


def expand_relative(text: str, tz: str | None, now: datetime, *, field: str) -> str:
    """Rewrite a relative time as ISO 8601, and return other text unchanged.

    A duration is elapsed time. A named day is a local time in `tz`, and gets no offset.
    `last night` is the end of the night in the field `until`, and its start in any other.
    """
    words = " ".join(text.lower().split())
    if words == "now":
        return now.isoformat()
    if words == "last night":
        words = _NIGHT_END if field == "until" else _NIGHT_START
    if named := _DAY.fullmatch(words):
        today = now.astimezone(zone_info(tz) if tz else None).date()
        day = today - timedelta(days=1) if named[1] == "yesterday" else today
        hour, minute, second = map(int, named.groups("0")[1:])
        return datetime.combine(day, time(hour, minute, second)).isoformat()
    length = words.removesuffix(" ago").removeprefix("-")
    if length.strip().isdecimal():  # could be a year, a date or a Unix time
        return text
    try:
        seconds = min(parse_seconds(length), (now - _EARLIEST).total_seconds())
    except ValueError:
        return text
    return (now.astimezone(UTC) - timedelta(seconds=seconds)).isoformat()
