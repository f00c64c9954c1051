"""Follows scheduled times through a change of holidays, so that none is lost or runs twice.

`old` and `new` are the same expressions, compiled with the holidays before and after the change.
Only the times of expressions that use business days have origins; other times never move.
"""

from collections.abc import Iterator
from datetime import date, datetime

from croncord.schedule.day_sets import day_number, month_of, month_start
from croncord.schedule.day_table import DayTable, Landing, Origin
from croncord.schedule.instants import first_reached
from croncord.schedule.kinds import CronSchedule, Schedule, UnionSchedule, to_datetime, to_seconds
from croncord.schedule.zones import DAY, Zone


def origins_of(schedule: Schedule, instant: datetime) -> list[Origin]:
    """Return the origins of a scheduled time, sorted. Several days can land on one."""
    at = to_seconds(instant)
    found = []
    for member, table in _members(schedule):
        if member.next_second(at - 1) != at:
            continue
        # A time that a clock change skips runs at the end of the change.
        offset = min(_zone(member, instant).stretch(it).offset for it in (at - 1, at))
        wall = table.next_wall(at + offset - 1)
        if wall is not None:
            day, second = divmod(wall, DAY)
            found += [
                Origin(table.base.text, *it.source, second)
                for it in table.next_landings(day)
                if table.next_time(it, second - 1) == second
            ]
    return sorted(found)


def time_of(schedule: Schedule, origin: Origin) -> datetime | None:
    """Return the scheduled time that `origin` has in `schedule`, or None if it has none."""
    for member, table in _members(schedule):
        if table.base.text == origin.expression and (landing := _landing(table, origin)):
            at = first_reached(to_datetime(landing.day * DAY + origin.second), member.zone)
            return to_datetime(at) if member.next_second(at - 1) == at else None
    return None


def processed_origins(old: Schedule, new: Schedule, until: datetime) -> frozenset[Origin]:
    """Return the origins that were due by `until` in `old` and may be due again in `new`.

    Compile with the result as `processed` to omit them. It is usually empty, and it replaces the
    `processed` of `old`.
    """
    at = to_seconds(until)
    tables = {table.base.text: table for _, table in _members(new)}
    found: set[Origin] = set()
    for member, before in _members(old):
        after = tables[before.base.text]
        today, second = divmod(at + _zone(member, until).stretch(at).offset, DAY)
        start = month_start(month_of(after.earliest_unmoved(today)))
        seconds = dict(before.processed)
        for it in before.landings(start):
            if it.day > today:
                break
            reached = second if it.day == today else DAY - 1
            first = before.next_time(it, -1)
            if first is not None and first <= reached:
                seconds[it.source] = reached
        for (day, number), reached in seconds.items():
            origin = Origin(before.base.text, day, number, reached)
            moved = _landing(after, origin)
            # An origin without a day can get one back with the next change.
            if day_number(day) >= start and (not moved or (moved.day, reached) > (today, second)):
                found.add(origin)
    return frozenset(found)


def overdue_times(old: Schedule, new: Schedule, until: datetime) -> Iterator[datetime]:
    """Yield the times by `until` in `new` whose origins are due after `until` in `old`, unsorted."""
    at = to_seconds(until)
    tables = {table.base.text: table for _, table in _members(new)}
    for member, before in _members(old):
        today, now = divmod(at + _zone(member, until).stretch(at).offset, DAY)
        start = month_start(month_of(before.earliest_unmoved(today)))
        for it in tables[before.base.text].landings(start):
            if it.day > today:
                break
            was = _landing(before, Origin(before.base.text, *it.source, 0))
            if was is None or was.day < today:
                continue
            second = before.next_time(was, now if was.day == today else -1)
            while second is not None:
                moved = first_reached(to_datetime(it.day * DAY + second), member.zone)
                if moved > at:
                    break
                yield to_datetime(moved)
                second = before.next_time(was, second)


def origins_on(schedule: Schedule, day: date) -> list[Origin]:
    """Return the first origin of each expression that matches `day` before `roll` and `shift`."""
    return sorted(
        Origin(table.base.text, *it.source, second)
        for _, table in _members(schedule)
        for it in table.rest_of_month(day_number(day))
        if it.unmoved == day_number(day) and (second := table.next_time(it, -1)) is not None
    )


def local_day(schedule: Schedule, instant: datetime) -> date | None:
    """Return the date on the clock of the expressions that use business days; None if none does."""
    return min(
        (instant.astimezone(_zone(it, instant).info).date() for it, _ in _members(schedule)),
        default=None,
    )


def _zone(member: CronSchedule, instant: datetime) -> Zone:
    return member.zone.as_of(to_seconds(member.rules_as_of(instant)))


def _landing(table: DayTable, origin: Origin) -> Landing | None:
    landings = table.rest_of_month(day_number(origin.day))
    return next((it for it in landings if it.source == (origin.day, origin.number)), None)


def _members(schedule: Schedule) -> Iterator[tuple[CronSchedule, DayTable]]:
    """Yield the parts of a schedule that use business days, each with its table."""
    if isinstance(schedule, UnionSchedule):
        members = schedule.members
    else:
        members = frozenset({schedule})
    for it in members:
        if (
            isinstance(it, CronSchedule)
            and isinstance(it.table, DayTable)
            and it.table.uses_business_days
        ):
            yield it, it.table
