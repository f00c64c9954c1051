"""Business days: a working week without its holidays."""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Callable
from datetime import date

from croncord.errors import ScheduleError
from croncord.schedule.day_sets import day_number, month_of, month_start, to_date
from croncord.schedule.dialect import WEEKDAY_NAMES
from croncord.text.parsing import normalize_pasted_text

_LONGEST_CLOSURE_MONTHS = 24
"""Counting business days does not continue across a longer period without any."""


def parse_week(text: str) -> frozenset[int]:
    """Parse a working week such as `SUN-THU` or `MON,WED-FRI`. Monday is 0, as in `date.weekday`.

    Raises ScheduleError on field `business_days.week`.
    """
    numbers = {
        spelling.lower(): (number - 1) % 7
        for number, name in enumerate(WEEKDAY_NAMES)
        for spelling in (name, name[:3])
    }
    days: set[int] = set()
    plain = " ".join(normalize_pasted_text(text).lower().split())
    for entry in re.split(r" ?, ?| ", re.sub(r" ?(?:-|\.\.) ?", "-", plain)):
        names = entry.split("-", 1)
        if not all(name in numbers for name in names):
            raise ScheduleError(
                f"{text[:64]!r} is not a working week; write weekdays such as MON-FRI, SUN-THU "
                "or MON,WED,FRI",
                field="business_days.week",
            )
        first = numbers[names[0]]
        last = numbers[names[-1]]
        days.update((first + step) % 7 for step in range((last - first) % 7 + 1))
    return frozenset(days)


class BusinessCalendar:
    """A working week from `parse_week` and a holiday test.

    Answers and compiled schedules are cached. `is_holiday` must therefore be hashable and never
    change its answers, and should equal another test for the same holidays. Days and months as
    integers are those of `day_sets`.
    """

    __slots__ = ("_hash", "_months", "_neighbors", "is_holiday", "week")

    def __init__(
        self, week: frozenset[int], is_holiday: Callable[[date], bool] | None = None
    ) -> None:
        self.week = week
        self.is_holiday = is_holiday
        self._hash = hash((week, is_holiday))
        self._months: dict[int, tuple[int, ...]] = {}
        self._neighbors: dict[tuple[int, int], int | None] = {}

    def is_business_day(self, day: date) -> bool:
        return day.weekday() in self.week and not (self.is_holiday and self.is_holiday(day))

    def previous_business_day(self, day: date) -> date | None:
        """Return the last business day before `day`, or None if there is none in two years."""
        found = self.shift(day_number(day), -1)
        return None if found is None else to_date(found)

    def days_of(self, month: int) -> tuple[int, ...]:
        """Return the business days of a month, in order."""
        if month not in self._months:
            days = range(month_start(month), month_start(month + 1))
            self._months[month] = tuple(it for it in days if self.is_business_day(to_date(it)))
        return self._months[month]

    def shift(self, day: int, count: int) -> int | None:
        """Return the `count`th business day after `day`, or before it if `count` is negative."""
        month = month_of(day)
        days = self.days_of(month)
        index = count + (bisect_right(days, day) - 1 if count > 0 else bisect_left(days, day))
        while not 0 <= index < len(days):
            neighbor = self._neighbor(month, 1 if count > 0 else -1)
            if neighbor is None:
                return None
            index += -len(days) if count > 0 else len(self.days_of(neighbor))
            month = neighbor
            days = self.days_of(neighbor)
        return days[index]

    def roll(self, day: int, rule: str) -> int | None:
        """Return `day` if it is a business day, or else the day that the roll rule selects."""
        month = month_of(day)
        if day in self.days_of(month):
            return day
        direction = 1 if rule.startswith("next") else -1
        found = self.shift(day, direction)
        if rule.endswith("-in-month") and (found is None or month_of(found) != month):
            return self.shift(day, -direction)
        return found

    def _neighbor(self, month: int, direction: int) -> int | None:
        """Return the nearest month in that direction that has a business day."""
        if (month, direction) not in self._neighbors:
            months = (month + direction * n for n in range(1, _LONGEST_CLOSURE_MONTHS + 1))
            self._neighbors[month, direction] = next((m for m in months if self.days_of(m)), None)
        return self._neighbors[month, direction]

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, BusinessCalendar):
            return NotImplemented
        return (self.week, self.is_holiday) == (other.week, other.is_holiday)

    def __hash__(self) -> int:
        return self._hash


MONDAY_TO_FRIDAY = BusinessCalendar(frozenset(range(5)))
