"""The days of an `@rrule`, at a cost that does not depend on its age or on how rarely it matches.

dateutil walks from DTSTART to the next match, or to the year 9999. Here it only expands single
years. BYSETPOS, INTERVAL, COUNT and UNTIL are then applied to the set of days.
"""

from bisect import bisect_left
from collections.abc import Iterable
from datetime import MAXYEAR, UTC, date, datetime
from functools import cache, lru_cache, partial
from itertools import pairwise

from croncord.schedule.day_sets import (
    END_DAY,
    YEARS,
    every_nth,
    from_years,
    month_start,
    span,
    to_date,
)
from croncord.schedule.day_table import Base, times_of_day
from croncord.schedule.kinds import to_seconds
from croncord.schedule.rrule_syntax import DayParts, Recurrence, parse_rrule
from croncord.schedule.zones import DAY


@lru_cache(maxsize=4096)
def rrule_base(text: str) -> Base:
    """Compile the text after `@rrule`. Raises ScheduleError."""
    rule = parse_rrule(text)
    first = _wall(rule.start)
    periods = every_nth(rule.interval, rule.days.unit, first // DAY, rule.days.week_start)
    times = times_of_day(rule.hours, rule.minutes, rule.seconds)
    base = Base(
        f"@rrule {rule.text}", times, _days(rule.days) & periods, zone=rule.zone, first=first
    )
    if rule.limit:
        return base._replace(last=_nth_wall(rule, base, rule.limit))
    if rule.until and rule.until.year <= YEARS[-1]:
        last = _wall(rule.until)
        return base._replace(last=last, last_is_utc=rule.until.tzinfo is not None and last > 0)
    return base


def _wall(moment: datetime) -> int:
    return to_seconds(moment.replace(tzinfo=UTC))


def _nth_wall(rule: Recurrence, base: Base, count: int) -> int:
    """Return the wall time of the `count`th occurrence, or one beyond the last day."""
    times = [(h * 60 + m) * 60 + s for h in rule.hours for m in rule.minutes for s in rule.seconds]
    start_day, start_second = divmod(base.first, DAY)
    before_start = bisect_left(times, start_second) if base.days >> start_day & 1 else 0
    full_days, index = divmod(before_start + count - 1, len(times))
    day = bisect_left(
        range(END_DAY), full_days + 1, key=lambda it: (base.days & span(0, it + 1)).bit_count()
    )
    return day * DAY + times[index]


@lru_cache(maxsize=1024)
def _days(parts: DayParts) -> int:
    days = from_years(partial(_days_of_year, parts))
    if not parts.positions:
        return days
    if parts.unit == "day":
        return days if {1, -1} & set(parts.positions) else 0

    @cache
    def selected(period: str) -> str:
        matches = [index for index, bit in enumerate(period) if bit == "1"]
        kept = {matches[n - (n > 0)] for n in parts.positions if abs(n) <= len(matches)}
        return "".join("01"[index in kept] for index in range(len(period)))

    bits = f"{days:0{END_DAY}b}"[::-1]
    periods = pairwise([0, *_period_starts(parts), END_DAY])
    return int("".join(selected(bits[start:end]) for start, end in periods)[::-1], 2)


def _period_starts(parts: DayParts) -> Iterable[int]:
    if parts.unit == "week":
        return range((parts.week_start - to_date(0).weekday()) % 7, END_DAY, 7)
    return map(month_start, range(0, 12 * len(YEARS), 12 if parts.unit == "year" else 1))


def _days_of_year(parts: DayParts, year: int) -> int:
    from dateutil import rrule  # type: ignore[import-untyped]  # noqa: PLC0415  # start-up time

    start = date(year, 1, 1)
    if parts.weekdays:
        # Given both kinds of weekday at once, dateutil requires a date to match both.
        plain = [rrule.weekday(day) for day, n in parts.weekdays if not n]
        numbered = [rrule.weekday(day, n) for day, n in parts.weekdays if n]
        weekday_groups = [group for group in (plain, numbered) if group]
    else:
        weekday_groups = [rrule.weekdays]
    # With months given, numbered weekdays count within each month.
    default_months = range(1, 13) if parts.unit == "month" else None
    mask = 0
    for weekdays in weekday_groups:
        for found in rrule.rrule(
            rrule.YEARLY,
            dtstart=start,
            interval=MAXYEAR,  # ends after the first year even if nothing matches
            wkst=parts.week_start,
            bymonth=parts.months or default_months,
            byweekno=parts.weeks or None,
            byyearday=parts.year_days or None,
            bymonthday=parts.month_days or None,
            byweekday=weekdays,
        ):
            mask |= 1 << (found.toordinal() - start.toordinal())
    return mask
