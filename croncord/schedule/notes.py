"""Notes about a schedule that the user should read before saving it."""

import re
from collections.abc import Iterator
from datetime import datetime, timedelta
from types import MappingProxyType

from croncord.schedule.business import MONDAY_TO_FRIDAY, BusinessCalendar
from croncord.schedule.changes import clock_changes
from croncord.schedule.compile import compile_schedule, is_spread, normalise
from croncord.schedule.cron import LONGEST, CronTable, DayRule, cron_table
from croncord.schedule.day_table import Base
from croncord.schedule.dialect import (
    DAY,
    FIELDS,
    HOUR,
    MINUTE,
    MONTH,
    SECOND,
    WEEKDAY,
    WEEKDAY_NAMES,
    Field,
    top,
)
from croncord.schedule.extended import Extended, cron_part, parse_extended
from croncord.schedule.on_calendar import calendar_fields
from croncord.schedule.rrule_syntax import parse_rrule
from croncord.text.schedule_syntax import is_extended

_RAPID_SECONDS = 10
_FEW_BUSINESS_DAYS = 18
_EACH_IS_KEPT = "each run is recorded and its logs are stored"
_SPREAD = "H stands for a fixed number that is different for each job, so other jobs with this schedule run at different times."
_APPROXIMATE = (
    "H is a number chosen when the job is created, so the job's actual run times will differ from "
    "this preview. The job will run just as often."
)
_STARTS_AGAIN = MappingProxyType(
    {
        SECOND: "at 0 every minute",
        MINUTE: "at 0 every hour",
        HOUR: "at 0 every day",
        DAY: "on the 1st of every month",
        MONTH: "every January",
        WEEKDAY: "every Sunday",
    }
)


def clock_change_notes(
    expr: str,
    tz: str,
    after: datetime,
    dst: str = "cron",
    until_days: int = 400,
    *,
    hash_key: str = "",
    business: BusinessCalendar = MONDAY_TO_FRIDAY,
) -> list[str]:
    """Describe how each clock change within `until_days` after `after` affects the runs.

    Empty if none affects the schedule. Raises ScheduleError as `compile_schedule` does.
    """
    schedule = compile_schedule(expr, tz, dst, anchor=after, hash_key=hash_key, business=business)
    changes = clock_changes(schedule, after, after + timedelta(days=until_days))
    return [change.sentence() for change in changes]


def reading_notes(expr: str, hash_key: str = "") -> list[str]:
    """Return notes on the parts of a valid expression that are easy to misread.

    Without a job's `hash_key`, the note for `H` says that the times are only an example.
    """
    text = normalise(expr, hash_key)
    if not is_extended(text):
        return _plain_notes(expr, text, hash_key)
    parsed = parse_extended(text)
    return [*_plain_notes(expr, cron_part(parsed.base), hash_key), *_extended_notes(parsed)]


def _plain_notes(expr: str, text: str, hash_key: str) -> list[str]:
    if text.startswith("@"):
        rapid = text.startswith("@every") and int(text[7:-1]) < _RAPID_SECONDS
        return [f"Runs every {text[7:-1]} seconds; {_EACH_IS_KEPT}."] if rapid else []
    table = cron_table(text)
    columns = text.split()
    by_field = dict(zip(FIELDS[-len(columns) :], columns, strict=True))
    notes = []
    if is_spread(expr):
        notes.append(_SPREAD if hash_key else _APPROXIMATE)
    notes += _quartz_notes(expr.split()[: len(columns)])
    notes += _day_notes(table.rule, by_field)
    notes += [note for field, column in by_field.items() for note in _step_notes(field, column)]
    notes += _frequency_notes(table, by_field)
    weekday = "".join(expr.split()[len(columns) - 1 : len(columns)])
    if stepped := re.fullmatch(r"(?i)([a-z]{3}|\d)/([2-9])", weekday):
        notes.append(
            f"{weekday} steps through the days of one week, so the job runs every week. To skip "
            f"weeks, write `{stepped[1]} every {stepped[2]} weeks from YYYY-MM-DD`."
        )
    return notes


def _quartz_notes(typed: list[str]) -> Iterator[str]:
    """`?` suggests an expression from Quartz, which gives the weekdays other numbers."""
    if "?" not in typed:
        return
    # The number after `#` or `/` is no weekday.
    if numbered := re.search(r"(?i)(?:^l?|[,-]l?)([1-7])(?!\d)", typed[-1]):
        number = int(numbered[1])
        here = WEEKDAY_NAMES[number % 7]
        quartz = WEEKDAY_NAMES[number - 1]
        yield (
            f"Weekday {number} is {here}. Quartz counts from Sunday = 1, so there it is {quartz}. "
            f"If the expression is from Quartz, write names, such as {quartz[:3].upper()}."
        )


def _extended_notes(parsed: Extended) -> Iterator[str]:
    base = parsed.base
    word, _, rest = base.text.partition(" ")
    if word == "@oncalendar":
        yield from _calendar_notes(rest)
    if word == "@rrule":
        yield from _rrule_notes(rest, base)
    if base.zone:
        yield f"Times are in {base.zone}, as the expression specifies, whatever the job's time zone."
    if base.numbers and (fewest := min(map(abs, base.numbers))) > _FEW_BUSINESS_DAYS:
        yield f"Months with fewer than {fewest} business days are skipped; -1B is the last business day of every month."


def _calendar_notes(text: str) -> Iterator[str]:
    if found := re.search(r"(?:^| )(\d+):(\d+),(\d+):(\d+)(?: |$)", text):
        hour, minute, other, second = found.groups()
        yield (
            f"{found[0].strip()} means minutes {minute} and {other} of hour {hour}. To run at "
            f"{hour}:{minute} and {other}:{second}, write two schedules."
        )
    fields = calendar_fields(text)
    if len(fields.weekdays) < 7 and len(fields.days) < 31:
        yield "Runs on days that match both the date and the weekday."
    if any(LONGEST[month - 1] < min(fields.days) for month in fields.months):
        yield f"Months without day {min(fields.days)} are skipped; *-*~1 is the last day of every month."
    yield from _rapid_notes(len(fields.seconds))


def _rrule_notes(text: str, base: Base) -> Iterator[str]:
    rule = parse_rrule(text)
    day = min(rule.days.month_days, default=0)
    if day > 28 and not rule.days.months:
        yield f"Months without day {day} are skipped; BYMONTHDAY=-1 is the last day of every month."
    if base.first >= 0 and not base.days >> base.first // 86400 & 1:
        yield "The date of DTSTART does not match the rule, so the job does not run on it."
    yield from _rapid_notes(len(rule.seconds))


def _rapid_notes(a_minute: int) -> Iterator[str]:
    if a_minute > 60 // _RAPID_SECONDS:
        yield f"Runs {a_minute} times per minute; {_EACH_IS_KEPT}."


def _day_notes(rule: DayRule, columns: dict[Field, str]) -> Iterator[str]:
    day = columns[DAY]
    weekday = columns[WEEKDAY]
    if day != "*" and weekday != "*":
        if rule.both:
            starred = DAY if day.startswith("*") else WEEKDAY
            yield (
                "Runs on days that match both the day of month and the weekday, "
                f"because the {starred.name} field begins with *."
            )
        else:
            yield "Runs on days that match either the day of month or the weekday."
    if weekday != "*" and not rule.both:
        return
    shortest = (rule.days & -rule.days).bit_length() - 1
    if rule.last_day or rule.nearest or shortest < 29:
        return
    short = [m for m in range(1, 13) if rule.months >> m & 1 and LONGEST[m - 1] < shortest]
    if rule.months == 1 << 2:
        yield "Runs only in leap years, on 29 February."
    elif short:
        nth = f"{shortest}{'st' if shortest == 31 else 'th'}"
        yield f"Months without a {nth} are skipped; use L to run on the last day of every month."
    elif shortest == 29 and rule.months >> 2 & 1:
        yield "February is skipped except in leap years; use L to run on the last day of every month."


def _step_notes(field: Field, column: str) -> Iterator[str]:
    if not re.fullmatch(r"\*/\d+", column):
        return
    step = int(column[2:])
    values = range(field.low, top(field) + 1)
    if step >= len(values):
        yield f"{column} in the {field.name} field matches only the value {field.low}."
    elif len(values) % step or field is DAY:
        yield (
            f"{column} in the {field.name} field gives uneven intervals: "
            f"counting restarts {_STARTS_AGAIN[field]}."
        )


def _frequency_notes(table: CronTable, columns: dict[Field, str]) -> Iterator[str]:
    a_minute = len(table.seconds)
    yield from _rapid_notes(a_minute)
    if columns[MINUTE] == "*" and a_minute == 1 and not columns[HOUR].startswith("*"):
        yield "Runs every minute during the specified hours; to run once an hour, write 0 in the minute field."
