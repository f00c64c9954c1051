"""Schedule validation: the expression must parse and must fire at some time."""

from datetime import UTC, datetime

from croncord.errors import ScheduleError
from croncord.schedule.business import MONDAY_TO_FRIDAY, BusinessCalendar
from croncord.schedule.compile import compile_schedule, normalise
from croncord.schedule.cron import LONGEST, CronTable, DayRule
from croncord.schedule.day_table import DayTable
from croncord.schedule.dialect import MONTH_NAMES
from croncord.schedule.extended import parse_extended
from croncord.schedule.kinds import CronSchedule, to_seconds

SEARCH_START = datetime(2026, 1, 1, tzinfo=UTC)
"""Default start of the 40-year period in which a schedule must fire. Fixed, so that all nodes get
the same result."""


def check_schedule(
    expr: str,
    tz: str,
    dst: str = "cron",
    *,
    after: datetime = SEARCH_START,
    business: BusinessCalendar = MONDAY_TO_FRIDAY,
) -> None:
    """Raise ScheduleError for an invalid schedule, or one that is not due within 40 years.

    The error's field is `schedule`, `timezone` or `dst`. `@manual` is valid, and so is a schedule
    that has ended, such as an `@at` in the past.
    """
    schedule = compile_schedule(expr, tz, dst, anchor=after, business=business)
    if not isinstance(schedule, CronSchedule) or schedule.next(after) is not None:
        return
    table = schedule.table
    if isinstance(table, CronTable) and table.next_day(to_seconds(after) // 86400) is None:
        raise ScheduleError(f"never runs: {_missing_date(table.rule)}")
    if isinstance(table, DayTable) and table.next_wall(to_seconds(after)) is None:
        has_ended = not table.base.days >> max(to_seconds(after) // 86400 + 366, 0)
        if has_ended and table.next_wall(-1) is not None:
            return
        raise ScheduleError(f"never runs: {_missing_day(expr, table)}")
    raise ScheduleError(
        f"never runs: every scheduled time is in the hour that is skipped when daylight saving time starts in {schedule.zone.info.key}",
        hint="Choose another hour, or set the daylight saving policy (`dst`) to `once`.",
    )


def _missing_day(expr: str, table: DayTable) -> str:
    parsed = parse_extended(normalise(expr))
    if not parsed.base.days:
        return "no date matches all parts of the expression; check its days, weekdays and months"
    if not table.base.days and parsed.every:
        return "none of its dates is in a period that `every` selects; change the date after `from`"
    if table.base.days and table.uses_business_days:
        return "no month has a matching business day; check the working week and the holidays"
    return "UNTIL is before the first occurrence; choose a later UNTIL"


def _missing_date(rule: DayRule) -> str:
    first = (rule.days & -rule.days).bit_length() - 1
    months = [m for m in range(1, 13) if rule.months >> m & 1]
    if rule.days and not rule.nearest and all(first > LONGEST[m - 1] for m in months):
        dates = [f"{first} {MONTH_NAMES[m - 1]}" for m in months]
        return f"{' and '.join(dates)} {'does' if len(dates) == 1 else 'do'} not exist"
    return (
        "no date in a 40-year period matches both the day-of-month field and the day-of-week field"
    )
