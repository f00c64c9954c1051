"""Cron expressions compiled to bit masks over local (wall clock) time.

This is the only module that uses croniter, and only to expand numbers, ranges and steps. Its own
search for the next time duplicates or loses runs around DST changes and is 20 to 160 times slower.
Its attribute `expanded` is undocumented, so tests compare every kind of field with other evaluators.

Wall seconds and days count from 1970-01-01T00:00:00 local time. Searches cover at most 41 calendar
years and end in 2199.
"""

from collections.abc import Iterable, Sequence
from datetime import date
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

from croncord.errors import ScheduleError

if TYPE_CHECKING:
    from croniter import croniter

FIRST_YEAR = 1969
END_YEAR = 2200
LONGEST = (31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)
"""Days of each month in a leap year."""
_YEARS_AHEAD = 41
_EPOCH = date(1970, 1, 1).toordinal()
_NEW_YEARS_DAY = [date(y, 1, 1).toordinal() - _EPOCH for y in range(FIRST_YEAR, END_YEAR + 1)]
_ALL_DAYS = 0xFFFFFFFE
_ALL_MONTHS = 0x1FFE
_ALL_WEEKDAYS = 0x7F
_DAY_COLUMN = 2
_MONTH_COLUMN = 3
_WEEKDAY_COLUMN = 4


class DayRule(NamedTuple):
    """The date fields of a cron expression. Bit n is day, month or weekday n (Sunday is 0)."""

    days: int
    last_day: bool
    nearest: int
    """Day whose nearest Monday-to-Friday in the same month matches; 0 for none."""
    months: int
    weekdays: int
    nth: frozenset[tuple[int, int]]
    """Pairs of (weekday, occurrence in the month); occurrence 0 is the last."""
    both: bool
    """True if both day of month and weekday must match (a field begins with `*`); otherwise either
    suffices."""

    @property
    def days_restricted(self) -> bool:
        return self.days != _ALL_DAYS

    @property
    def weekdays_restricted(self) -> bool:
        return self.weekdays != _ALL_WEEKDAYS

    @property
    def every_day(self) -> bool:
        """Whether every date matches."""
        free = not self.days_restricted, not self.weekdays_restricted
        return self.months == _ALL_MONTHS and (all(free) if self.both else any(free))


@lru_cache(maxsize=16384)
def year_mask(rule: DayRule, year: int) -> int:
    """Return a mask of the days of `year` that match `rule`; bit 0 is 1 January.

    The cache lets all schedules with the same day fields share one mask per year.
    """
    mask = 0
    first = start = date(year, 1, 1).toordinal()
    for month in range(1, 13):
        end = date(year + month // 12, month % 12 + 1, 1).toordinal()
        if rule.months >> month & 1:
            mask |= _month_mask(rule, start % 7, end - start) >> 1 << (start - first)
        start = end
    return mask


def _month_mask(rule: DayRule, opens_on: int, length: int) -> int:
    """Return a mask with bit d set for each matching day d. `opens_on` is the 1st's weekday."""
    by_day = rule.days | rule.last_day << length
    if rule.nearest:
        by_day |= 1 << _working_day(min(rule.nearest, length), opens_on, length)
    by_weekday = 0
    for day in range(1, length + 1):
        weekday = (opens_on + day - 1) % 7
        if (
            rule.weekdays >> weekday & 1
            or (weekday, (day + 6) // 7) in rule.nth
            or (day + 7 > length and (weekday, 0) in rule.nth)
        ):
            by_weekday |= 1 << day
    matching = by_day & by_weekday if rule.both else by_day | by_weekday
    return matching & ((2 << length) - 2)


def _working_day(day: int, opens_on: int, length: int) -> int:
    """Return the Monday to Friday nearest `day` without leaving the month."""
    weekday = (opens_on + day - 1) % 7
    if weekday == 6:
        return day - 1 if day > 1 else 3
    if weekday == 0:
        return day + 1 if day < length else day - 2
    return day


class CronTable(NamedTuple):
    """A compiled cron expression, used to search for the next matching wall time."""

    rule: DayRule
    minutes: int
    """Minutes of the day that match, as 1,440 bits."""
    seconds: tuple[int, ...]
    wildcard: bool
    """Whether the minute or hour field begins with `*`, which selects the DST rule."""
    every_day: bool
    first: int
    """Second of the day of the first matching time."""

    def next_day(self, day: int) -> int | None:
        """Return the first matching day number >= `day`, or None within the horizon."""
        year = 1970 + day * 400 // 146097
        if year + 1 < END_YEAR and _NEW_YEARS_DAY[year + 1 - FIRST_YEAR] <= day:
            year += 1
        elif _NEW_YEARS_DAY[year - FIRST_YEAR] > day:
            year -= 1
        for y in range(year, min(year + _YEARS_AHEAD, END_YEAR)):
            start = _NEW_YEARS_DAY[y - FIRST_YEAR]
            mask = year_mask(self.rule, y)
            if day > start:
                mask >>= day - start
                start = day
            if mask:
                return start + (mask & -mask).bit_length() - 1
        return None

    def next_wall(self, wall: int) -> int | None:
        """Return the first matching wall second > `wall`, or None within the horizon."""
        seconds = self.seconds
        minute, second = divmod(wall + 1, 60)
        if second > seconds[-1]:
            minute, second = minute + 1, 0
        day, of_day = divmod(minute, 1440)
        every_day = self.every_day
        if every_day or self.next_day(day) == day:
            left = self.minutes >> of_day
            if left & 1:
                return minute * 60 + next(s for s in seconds if s >= second)
            if left:
                return (minute + (left & -left).bit_length() - 1) * 60 + seconds[0]
        found = day + 1 if every_day else self.next_day(day + 1)
        return None if found is None else found * 86400 + self.first


@lru_cache(maxsize=65536)
def cron_table(canonical: str) -> CronTable:
    """Compile a canonical cron expression. Raises ScheduleError if croniter rejects it.

    The times and the date are parsed separately, because jobs share far more of those parts than
    whole expressions, and croniter is slow.
    """
    *second, minute, hour, day, month, weekday = canonical.split()
    rule = _day_rule(day, month, weekday)
    seconds = _sixtieths(second[0]) if second else (0,)
    hour_bits = sum(1 << it for it in _sixtieths(minute))
    minutes = sum(hour_bits << (60 * it) for it in _hours(hour))
    return CronTable(
        rule,
        minutes,
        seconds,
        wildcard=minute.startswith("*") or hour.startswith("*"),
        every_day=rule.every_day,
        first=((minutes & -minutes).bit_length() - 1) * 60 + seconds[0],
    )


@lru_cache(maxsize=4096)
def _sixtieths(column: str) -> tuple[int, ...]:
    """Return the values of a minute or second field, in order."""
    return tuple(sorted({*_numbers(_parse(f"{column} * * * *").expanded[0], range(60))}))


@lru_cache(maxsize=4096)
def _hours(column: str) -> frozenset[int]:
    return frozenset(_numbers(_parse(f"* {column} * * *").expanded[1], range(24)))


@lru_cache(maxsize=4096)
def _day_rule(day_text: str, month_text: str, weekday_text: str) -> DayRule:
    """Compile the date fields.

    Entries with L, W or # are read here. croniter takes any list of 31 days or 7 weekdays for `*`,
    even `2-31,l`.
    """
    days = day_text.split(",")
    weekdays = weekday_text.split(",")
    plain_days = [it for it in days if it != "l" and not it.endswith("w")]
    plain_weekdays = [it for it in weekdays if not _is_nth(it)]
    return DayRule(
        days=_mask(plain_days, _DAY_COLUMN, range(1, 32)),
        last_day="l" in days,
        nearest=int(day_text[:-1]) if day_text.endswith("w") else 0,
        months=_mask([month_text], _MONTH_COLUMN, range(1, 13)),
        weekdays=_mask(plain_weekdays, _WEEKDAY_COLUMN, range(7)),
        nth=frozenset(_nth(it) for it in weekdays if _is_nth(it)),
        both=day_text.startswith("*") or weekday_text.startswith("*"),
    )


def _is_nth(entry: str) -> bool:
    return entry.startswith("l") or "#" in entry


def _nth(entry: str) -> tuple[int, int]:
    """Return the weekday and the occurrence of `1#2` or `l5`."""
    if entry.startswith("l"):
        return int(entry[1:]), 0
    weekday, _, occurrence = entry.partition("#")
    return int(weekday), int(occurrence)


def _parse(expression: str) -> "croniter":
    from croniter import CroniterError, croniter  # noqa: PLC0415  # start-up time

    try:
        return croniter(expression, 0)
    except CroniterError as refused:
        raise ScheduleError(f"not a cron expression: {refused}") from refused


def _numbers(column: Iterable[int | str], everything: range) -> list[int]:
    """Return the numbers of an expanded field, which may hold `'*'` beside numbers."""
    values = list(column)
    if "*" in values:
        return list(everything)
    return [v for v in values if isinstance(v, int)]


def _mask(entries: Sequence[str], column: int, everything: range) -> int:
    """Return the bits of the numbers, ranges and steps in one column of an expression."""
    if not entries:
        return 0
    columns = ["*"] * 5
    columns[column] = ",".join(entries)
    expanded = _parse(" ".join(columns)).expanded[column]
    return sum(1 << v for v in set(_numbers(expanded, everything)))
