"""Sets of dates from 1970 to 2199 as integers: bit n is day n, and day 0 is 1970-01-01.

A set takes 11 kB. Finding its next date takes the same time however far away that date is, so no
expression can cause a long search. Months are numbered from January 1970.
"""

from calendar import isleap
from collections.abc import Callable
from datetime import date
from functools import cache, lru_cache
from typing import Literal

from croncord.schedule.cron import END_YEAR

Unit = Literal["day", "week", "month", "year"]

YEARS = range(1970, END_YEAR)
_EPOCH = date(1970, 1, 1).toordinal()
END_DAY = date(END_YEAR, 1, 1).toordinal() - _EPOCH


def day_number(day: date) -> int:
    return day.toordinal() - _EPOCH


def to_date(day: int) -> date:
    return date.fromordinal(day + _EPOCH)


def month_of(day: int) -> int:
    found = to_date(day)
    return (found.year - 1970) * 12 + found.month - 1


@cache
def month_start(month: int) -> int:
    return day_number(date(1970 + month // 12, month % 12 + 1, 1))


def span(start: int, end: int) -> int:
    """Return the set of the days from `start` to before `end`."""
    start, end = max(start, 0), min(end, END_DAY)
    return (1 << end) - (1 << start) if start < end else 0


def first_day(days: int, start: int) -> int | None:
    """Return the first day of the set that is not before `start`."""
    start = max(start, 0)
    rest = days >> start
    return start + (rest & -rest).bit_length() - 1 if rest else None


def from_years(days_of_year: Callable[[int], int]) -> int:
    """Join the masks of all years, in which bit 0 is 1 January.

    Years with the same weekdays and week numbers share one call, which leaves 21 calls.
    """
    masks: dict[tuple[int, bool, bool], int] = {}
    days = 0
    for year in YEARS:
        start = day_number(date(year, 1, 1))
        kind = (start % 7, isleap(year), isleap(year - 1))
        if kind not in masks:
            masks[kind] = days_of_year(year)
        days |= masks[kind] << start
    return days


@lru_cache(maxsize=1024)
def every_nth(count: int, unit: Unit, start: int, week_start: int = 0) -> int:
    """Return the days from `start` on in every `count`th period, counted from that of `start`.

    `week_start` is the first day of a week; Monday is 0.
    """
    if count == 1:
        return span(start, END_DAY)
    if unit in {"day", "week"}:
        length = 7 if unit == "week" else 1
        first = start - (to_date(start).weekday() - week_start) % length
        cycle = "1" * length + "0" * (length * (count - 1))
        bits = cycle[-first % len(cycle) :] + cycle * (END_DAY // len(cycle) + 1)
    else:
        length = 12 if unit == "year" else 1
        first = month_of(start) // length
        bits = "".join(
            ("0" if (month // length - first) % count else "1")
            * (month_start(month + length) - month_start(month))
            for month in range(0, 12 * len(YEARS), length)
        )
    return int(bits[::-1], 2) & span(start, END_DAY)
