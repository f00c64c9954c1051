"""Brute-force computation of another scheduler's run times.

Deliberately simple and slow: it shares no code with CronCord's schedule evaluator, whose results
are compared with these. A local time skipped by a DST change has no run and a repeated one has two,
as in Cronicle and Dkron.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, tzinfo

DAYS_MAX = 5 * 366
"""How far ahead to search."""
_DAY = timedelta(days=1)


@dataclass(frozen=True)
class WallTimes:
    """A schedule given as the allowed values of each local time field."""

    zone: tzinfo
    minutes: frozenset[int] = frozenset(range(60))
    hours: frozenset[int] = frozenset(range(24))
    days: frozenset[int] = frozenset(range(1, 32))
    months: frozenset[int] = frozenset(range(1, 13))
    weekdays: frozenset[int] = frozenset(range(7))
    """0 is Sunday."""
    seconds: frozenset[int] = frozenset({0})
    years: frozenset[int] | None = None
    either_day: bool = False
    """Whether matching `days` or `weekdays` is enough; otherwise both must match."""

    def after(self, moment: datetime) -> Iterator[datetime]:
        """Yield the run times after `moment`, in order, in UTC."""
        first = moment.astimezone(self.zone).date() - _DAY
        for offset in range(DAYS_MAX):
            day = first + offset * _DAY
            if self._has(day):
                yield from (run for run in self._runs_of(day) if run > moment)

    def _has(self, day: date) -> bool:
        if day.month not in self.months or (self.years is not None and day.year not in self.years):
            return False
        by_date = day.day in self.days
        by_weekday = day.isoweekday() % 7 in self.weekdays
        return (by_date or by_weekday) if self.either_day else (by_date and by_weekday)

    def _runs_of(self, day: date) -> Iterator[datetime]:
        """Yield a day's run times in order, including both passes of a repeated hour."""
        walls = (
            datetime.combine(day, time(hour, minute, second))
            for hour in sorted(self.hours)
            for minute in sorted(self.minutes)
            for second in sorted(self.seconds)
        )
        if self._offset(day) == self._offset(day + _DAY):
            for wall in walls:
                yield wall.replace(tzinfo=self.zone).astimezone(UTC)
        else:
            yield from sorted({run for wall in walls for run in self._instants(wall)})

    def _offset(self, day: date) -> timedelta | None:
        """Return the UTC offset at the start of `day`."""
        return datetime.combine(day, time(), self.zone).utcoffset()

    def _instants(self, wall: datetime) -> Iterator[datetime]:
        for fold in (0, 1):
            instant = wall.replace(tzinfo=self.zone, fold=fold).astimezone(UTC)
            if instant.astimezone(self.zone).replace(tzinfo=None) == wall:
                yield instant


@dataclass(frozen=True)
class Once:
    """A schedule with a single run."""

    at: datetime

    def after(self, moment: datetime) -> Iterator[datetime]:
        if self.at > moment:
            yield self.at.astimezone(UTC)


@dataclass(frozen=True)
class Bounded:
    """A schedule limited to the range from `start` (inclusive) to `end` (exclusive)."""

    times: "WallTimes | Once"
    start: datetime | None = None
    end: datetime | None = None

    def after(self, moment: datetime) -> Iterator[datetime]:
        """Yield the run times after `moment`, in order, in UTC."""
        for run in self.times.after(moment):
            if self.end is not None and run >= self.end:
                return
            if self.start is None or run >= self.start:
                yield run
