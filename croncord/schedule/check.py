# Replicated state: CONTRIBUTING.md says how to change it.
"""Schedule validation: the expression must parse and must fire at some time."""

from datetime import UTC, datetime

from croncord.errors import ScheduleError
from croncord.schedule.compile import compile_schedule
from croncord.schedule.cron import LONGEST, DayRule
from croncord.schedule.dialect import MONTH_NAMES
from croncord.schedule.kinds import CronSchedule, to_seconds

SEARCH_START = datetime(2026, 1, 1, tzinfo=UTC)
"""Default start of the 40-year period in which a schedule must fire. Fixed, so that all nodes get
the same result."""


def check_schedule(
    expr: str, tz: str, dst: str = "cron", *, after: datetime = SEARCH_START
) -> None:
    """Raise ScheduleError for an invalid schedule, or one that is not due within 40 years.

    The error's field is `schedule`, `timezone` or `dst`. `@manual` and an `@at` in the past are
    valid.
    """
    schedule = compile_schedule(expr, tz, dst, anchor=after)
    if not isinstance(schedule, CronSchedule) or schedule.next(after) is not None:
        return
    rule = schedule.table.rule
    if schedule.table.next_day(to_seconds(after) // 86400) is None:
        raise ScheduleError(f"never runs: {_missing_date(rule)}")
    raise ScheduleError(
        f"never runs: every scheduled time is in the hour that is skipped when daylight saving time starts in {tz}",
        hint="Choose another hour, or set the daylight saving policy (`dst`) to `once`.",
    )


def _missing_date(rule: DayRule) -> str:
    first = (rule.days & -rule.days).bit_length() - 1
    months = [m for m in range(1, 13) if rule.months >> m & 1]
    if rule.days and not rule.nearest and all(first > LONGEST[m - 1] for m in months):
        dates = [f"{first} {MONTH_NAMES[m - 1]}" for m in months]
        return f"{' and '.join(dates)} {'does' if len(dates) == 1 else 'do'} not exist"
    return (
        "no date in a 40-year period matches both the day-of-month field and the day-of-week field"
    )
