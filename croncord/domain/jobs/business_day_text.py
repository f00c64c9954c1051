"""Sentences that explain how business days determine a job's scheduled times."""

from collections.abc import Iterator
from datetime import date, datetime

from croncord.domain.calendars import business_calendar
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.runs.explanation import when
from croncord.schedule import Origin, origins_of, time_of
from croncord.schedule.extended import parse_extended
from croncord.schedule.origins import local_day, origins_on

_ORIGINS_SHOWN = 5


def explain_day(timetable: Timetable, instant: datetime) -> Iterator[str]:
    """Explain why the day of `instant` has no run, or on which day its run is."""
    plain = timetable.without_moves().schedule
    day = local_day(plain, instant)
    if day is None:
        return
    if cause := _closure(timetable, day):
        yield f"{_day(day)} is not a business day: {cause}."
    for origin in origins_on(plain, day):
        at = time_of(plain, origin)
        if at is not None and local_day(plain, at) != day:
            yield _movement(timetable, origin, at)
    upcoming = plain.next(instant - datetime.resolution)
    if upcoming and local_day(plain, upcoming) == day and not timetable.has(upcoming):
        yield (
            f"The run for {when(upcoming)} was already due before the business days changed, so it "
            "is not repeated."
        )


def explain_time(timetable: Timetable, tick: datetime) -> Iterator[str]:
    """Explain which days a scheduled time comes from."""
    schedule = timetable.schedule
    for origin in origins_of(schedule, tick)[:_ORIGINS_SHOWN]:
        day = local_day(schedule, tick)
        if origin.number and not parse_extended(origin.expression).shift:
            yield f"The run at {when(tick)} is for {_source(origin)}."
        elif origin.number or origin.day != day:
            yield _movement(timetable, origin, tick)


def _movement(timetable: Timetable, origin: Origin, at: datetime) -> str:
    parsed = parse_extended(origin.expression)
    cause = "" if origin.number or not parsed.roll else _closure(timetable, origin.day)
    rules = [f"roll {parsed.roll} ({cause})"] if cause else []
    rules += [f"shift {parsed.shift:+}"] if parsed.shift else []
    return f"The run for {_source(origin)} is moved to {when(at)} by {' and '.join(rules)}."


def _source(origin: Origin) -> str:
    if not origin.number:
        return _day(origin.day)
    month = f"{origin.day:%B %Y}"
    if origin.number == -1:
        return f"the last business day of {month}"
    return f"business day {abs(origin.number)} {'from the end ' * (origin.number < 0)}of {month}"


def _closure(timetable: Timetable, day: date) -> str:
    """Return why a day is not a business day; empty if it is one."""
    week = timetable.job.spec.business_days.week
    if day.weekday() not in timetable.business.week:
        return f"{day:%A} is not in the working week {week}"
    for it in timetable.business_calendars:
        if not business_calendar(week, (it.spec,)).is_business_day(day):
            return f"it is a holiday in calendar {it.spec.name}"
    return ""


def _day(day: date) -> str:
    return f"{day:%a} {day}"
