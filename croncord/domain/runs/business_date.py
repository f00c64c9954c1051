"""Business dates: the day of a run's scheduled time in the time zone of its schedule.

The state machine must not use this module, because nodes may have different time zone data.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from typing import Final

from croncord.domain.model import JobSpec
from croncord.domain.runs.record import Run
from croncord.errors import FieldError, Invalid, ScheduleError
from croncord.schedule import zone_info, zones_of
from croncord.schedule.instants import first_reached
from croncord.schedule.kinds import to_datetime
from croncord.schedule.zones import zone

_CLOCK: Final = re.compile(r"([01]?[0-9]|2[0-3]):[0-5][0-9]")
_YEARS: Final = range(1971, 2199)
_DAY: Final = timedelta(days=1)


def date_zone(spec: JobSpec) -> str:
    """Return the time zone that all of the job's schedules use, or else the job's."""
    zones = zones_of(spec.schedule, spec.timezone)
    return zones[0] if len(zones) == 1 else spec.timezone


def business_date(spec: JobSpec, at: datetime, rules_as_of: datetime | None = None) -> date:
    """Return the business date of an instant. Raises ScheduleError for an unknown time zone."""
    return _date_in(date_zone(spec), spec, at, rules_as_of or at)


def _date_in(zone_name: str, spec: JobSpec, at: datetime, rules_as_of: datetime) -> date:
    local = at.astimezone(zone_info(zone_name, rules_as_of))
    day = local.date() if local.time() >= _start_time(spec) else local.date() - _DAY
    # A day that has begun continues when the clock is set back to before its start.
    return day + _DAY if local.fold and at >= day_start_in(zone_name, spec, day + _DAY) else day


def day_start(spec: JobSpec, day: date) -> datetime:
    """Return the first instant at which the job's clock has reached the start of that date."""
    return day_start_in(date_zone(spec), spec, day)


def day_start_in(zone_name: str, spec: JobSpec, day: date) -> datetime:
    start = datetime.combine(day, _start_time(spec))
    return to_datetime(first_reached(start, zone(zone_name)))


def _start_time(spec: JobSpec) -> time:
    return time.fromisoformat(spec.day_starts_at.zfill(len("00:00")))


def date_of_run(run: Run, spec: JobSpec) -> date | None:
    """Return a run's business date. A stored record without one is for the date in `timezone`."""
    if run.business_date is not None:
        return run.business_date
    try:
        return _date_in(spec.timezone, spec, run.nominal_time, run.nominal_time)
    except ScheduleError:  # only other nodes know the zone
        return None


def date_for_command(
    spec: JobSpec, at: datetime, rules_as_of: datetime | None = None
) -> date | None:
    """Return the date for a command that creates a run."""
    try:
        return business_date(spec, at, rules_as_of)
    except ScheduleError:  # only other nodes know the zone, which the scheduler reports
        return None


def read_business_date(text: str) -> date:
    """Parse the date of a request. Raises Invalid."""
    with suppress(ValueError):
        day = date.fromisoformat(text)
        if day.isoformat() == text and day.year in _YEARS:
            return day
    message = (
        f"{text[:64]!r} is not a date from {_YEARS[0]} to {_YEARS[-1]}; write it as 2027-01-31"
    )
    raise Invalid([FieldError("business_date", message)])


def day_start_errors(text: object) -> Iterator[FieldError]:
    if not _CLOCK.fullmatch(str(text)):
        yield FieldError("day_starts_at", f"{text!r} is not a time of day from 00:00 to 23:59")
