"""Wall times of the expressions that go beyond cron: a set of days, moved by business days."""

from collections.abc import Iterable, Iterator
from datetime import date
from typing import NamedTuple

from croncord.schedule.business import BusinessCalendar
from croncord.schedule.cron import CronTable, cron_table
from croncord.schedule.day_sets import END_DAY, first_day, month_of, month_start, to_date
from croncord.schedule.zones import DAY

EACH_BUSINESS_DAY = (0,)
_MONTHS_SEARCHED = 40 * 12


class Base(NamedTuple):
    """The unmoved days and the times of a cron, `@oncalendar` or `@rrule` expression."""

    text: str
    """The canonical form."""
    times: CronTable
    """The times of day, as a table that matches every date."""
    days: int
    numbers: tuple[int, ...] = ()
    """Business days of the month that `days` is limited to, or EACH_BUSINESS_DAY."""
    zone: str = ""
    """The time zone that the expression names."""
    first: int = 0
    last: int = END_DAY * DAY
    """With `first`, the inclusive bounds of the unmoved wall times."""
    last_is_utc: bool = False


class Origin(NamedTuple):
    """The identity of a scheduled time, which a change of holidays does not affect."""

    expression: str
    """In canonical form."""
    day: date
    """The day before `roll` and `shift`; with `number`, the first day of the month."""
    number: int
    """The business day of the month, such as 7 or -1; otherwise 0."""
    second: int
    """The time of day."""


class Landing(NamedTuple):
    """An unmoved day and the day on which it runs."""

    day: int
    unmoved: int
    number: int

    @property
    def source(self) -> tuple[date, int]:
        """The `day` and `number` of its origins."""
        unmoved = to_date(self.unmoved)
        return (unmoved.replace(day=1) if self.number else unmoved), self.number


def times_of_day(hours: Iterable[int], minutes: Iterable[int], seconds: Iterable[int]) -> CronTable:
    columns = (",".join(map(str, sorted(it))) for it in (seconds, minutes, hours))
    return cron_table(f"{' '.join(columns)} * * *")


class DayTable:
    """A base expression with `roll` and `shift`, used to search for the next wall time.

    Neither rule changes the order of days. An origin in `processed` is omitted, together with the
    earlier times of its day.
    """

    def __init__(
        self,
        base: Base,
        roll: str,
        shift: int,
        business: BusinessCalendar,
        processed: Iterable[Origin],
    ) -> None:
        self.base = base
        self.minutes = base.times.minutes
        self.processed = {(it.day, it.number): it.second for it in sorted(processed)}
        self.uses_business_days = bool(base.numbers or roll or shift)
        self._roll = roll
        self._shift = shift
        self._business = business
        self._recent: dict[int, tuple[Landing, ...]] = {}

    def next_wall(self, wall: int) -> int | None:
        """Return the first wall second > `wall`, or None within the horizon."""
        day = (wall + 1) // DAY
        while landings := self.next_landings(day):
            day = landings[0].day
            seconds = (self.next_time(it, wall - day * DAY) for it in landings)
            if found := [it for it in seconds if it is not None]:
                return day * DAY + min(found)
            day += 1
        return None

    def next_time(self, landing: Landing, after: int) -> int | None:
        """Return the first second of the day > `after` at which `landing` runs."""
        midnight = landing.unmoved * DAY
        processed = self.processed.get(landing.source, -1) if self.processed else -1
        found = self.base.times.next_wall(max(after, processed, self.base.first - midnight - 1))
        is_due = found is not None and found < DAY and midnight + found <= self.base.last
        return found if is_due else None

    def next_landings(self, day: int) -> tuple[Landing, ...]:
        """Return all that lands on the first day >= `day` on which anything does."""
        found = self._recent.get(day)
        if found is None:
            if len(self._recent) >= 32:
                self._recent.clear()
            found = self._recent[day] = self._search(day)
        return found

    def _search(self, day: int) -> tuple[Landing, ...]:
        if not self.uses_business_days:
            due = first_day(self.base.days, day)
            return () if due is None else (Landing(due, due, 0),)
        found: list[Landing] = []
        for landing in self.landings(self.earliest_unmoved(day)):
            if found and landing.day > found[0].day:
                break
            if landing.day >= day:
                found.append(landing)
        return tuple(found)

    def earliest_unmoved(self, day: int) -> int:
        """Return a day before which nothing moves to `day` or later."""
        if not (self._roll or self._shift):
            return day
        count = -self._shift if self._shift < 0 else -self._shift - 1
        found = self._business.shift(day - (count > 0), count)
        return day - 3 * 366 if found is None else found

    def landings(self, start: int) -> Iterator[Landing]:
        """Yield the landings of the unmoved days from `start` on, in order."""
        for _ in range(_MONTHS_SEARCHED):
            found = first_day(self.base.days, start)
            if found is None:
                return
            yield from self.rest_of_month(found)
            start = month_start(month_of(found) + 1)

    def rest_of_month(self, start: int) -> Iterator[Landing]:
        """Yield the landings of the unmoved days from `start` to the end of its month."""
        matching = self.base.days >> start & 0xFFFFFFFF
        for unmoved, number in self._candidates(month_of(start)):
            if unmoved >= start and matching >> (unmoved - start) & 1:
                day = self._business.roll(unmoved, self._roll) if self._roll else unmoved
                if day is not None and self._shift:
                    day = self._business.shift(day, self._shift)
                if day is not None:
                    yield Landing(day, unmoved, number)

    def _candidates(self, month: int) -> list[tuple[int, int]]:
        numbers = self.base.numbers
        if not numbers:
            return [(day, 0) for day in range(month_start(month), month_start(month + 1))]
        days = self._business.days_of(month)
        if numbers == EACH_BUSINESS_DAY:
            return [(day, 0) for day in days]
        return sorted((days[n - (n > 0)], n) for n in numbers if abs(n) <= len(days))
