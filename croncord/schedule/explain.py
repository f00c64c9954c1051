"""English descriptions of schedule expressions.

Descriptions come from the compiled masks, so they match the actual behavior. A weekday list that
covers the whole week is "every day", and cron's rule for the two day fields decides whether they
are joined by "and also" or "only if".
"""

import re
from collections.abc import Iterable, Sequence
from datetime import date, datetime
from itertools import pairwise

from croncord.schedule.compile import normalise
from croncord.schedule.cron import CronTable, DayRule, cron_table
from croncord.schedule.day_sets import YEARS
from croncord.schedule.day_table import EACH_BUSINESS_DAY, Base
from croncord.schedule.dialect import MONTH_NAMES, WEEKDAY_NAMES
from croncord.schedule.extended import Extended, cron_part, parse_extended
from croncord.schedule.on_calendar import calendar_fields
from croncord.schedule.rrule_syntax import DayParts, parse_rrule
from croncord.text.format import plural
from croncord.text.schedule_syntax import is_extended

_LISTED = 5
"""Longer, evenly spaced lists are shortened to their first two items and the last."""
_WORKING = [1, 2, 3, 4, 5]
_IN_ANY_ZONE = re.compile(r"Every (\d+ )?(second|minute)s?")


def explain(expr: str, hash_key: str = "", *, timezone: str = "") -> str:
    """Describe `expr` in one English sentence, without a final period.

    `hash_key` resolves `H` as in `compile_schedule`. The sentence ends with the time zone if the
    times depend on it: the expression's own, or else `timezone`. Raises ScheduleError for an
    invalid `expr`.
    """
    text = normalise(expr, hash_key)
    if is_extended(text):
        parsed = parse_extended(text)
        return _in_zone(_extended(parsed), parsed.base.zone or timezone)
    word, _, rest = text.partition(" ")
    if word == "@after-end":
        return f"{' '.join(_duration(int(rest[:-1])))} after the previous scheduled run ends"
    if word == "@every":
        return f"{every(int(rest[:-1]))}, counted from when the schedule was set"
    if word == "@at":
        moment = datetime.fromisoformat(rest)
        once = f"Once, on {moment:%a} {moment.day} {moment:%b %Y} at {moment:%H:%M:%S}"
        return _in_zone(once, "UTC" if moment.tzinfo else timezone)
    if word == "@manual":
        return "Only when started manually or by another job"
    return _in_zone(_cron(cron_table(text)), timezone)


def explain_all(
    schedule: Iterable[str], hash_key: str = "", *, timezone: str, on_boot: bool = False
) -> str:
    """Describe all expressions of a job, and its on-boot trigger, in one sentence."""
    expressions = (it for it in schedule if not (on_boot and it == "@manual"))
    descriptions = [explain(it, hash_key, timezone=timezone) for it in expressions]
    descriptions += ["When its host boots"] if on_boot else []
    first, *more = descriptions
    return "; ".join([first, *(text[:1].lower() + text[1:] for text in more)])


def _in_zone(description: str, timezone: str) -> str:
    if not timezone or _IN_ANY_ZONE.fullmatch(description):
        return description
    return f"{description} ({timezone})"


def every(seconds: int) -> str:
    """Format an interval: 5400 is "Every 1 hour 30 minutes", 60 is "Every minute"."""
    words = _duration(seconds)
    return f"Every {words[0].removeprefix('1 ') if len(words) == 1 else ' '.join(words)}"


def _duration(seconds: int) -> list[str]:
    words = []
    for unit, size in (("day", 86400), ("hour", 3600), ("minute", 60), ("second", 1)):
        count, seconds = divmod(seconds, size)
        if count:
            words.append(f"{count} {unit}{'s' if count > 1 else ''}")
    return words


def _extended(parsed: Extended) -> str:
    text = _base(parsed.base)
    if parsed.every:
        periods, unit, start = parsed.every
        text = text.removesuffix(" every day") if unit == "day" else text
        text += f", {_every_nth(periods, unit)} from {_date(start)}"
    if parsed.roll:
        direction, _, in_month = parsed.roll.partition("-")
        text += f", moved to the {direction} business day if it is not one"
        if in_month:
            other = "previous" if direction == "next" else "next"
            text += f" (or the {other}, to stay in the month)"
    if parsed.shift:
        days = plural(abs(parsed.shift), "business day")
        text += f", shifted {days} {'later' if parsed.shift > 0 else 'earlier'}"
    return text


def _base(base: Base) -> str:
    word, _, rest = base.text.partition(" ")
    if word == "@oncalendar":
        return _times_on(base.times, _calendar_days(rest))
    if word == "@rrule":
        return _times_on(base.times, _rrule_days(rest))
    table = cron_table(cron_part(base))
    if not base.numbers:
        return _cron(table)
    months = _month_names([m for m in range(1, 13) if table.rule.months >> m & 1])
    if base.numbers == EACH_BUSINESS_DAY:
        days = "on business days" + (f" in {months}" if months else "")
    else:
        days = f"on the {_positions(base.numbers)} business day of {months or 'the month'}"
    if table.rule.weekdays_restricted:
        days += f", but only if it is {_only_if_weekday(table.rule)}"
    return _times_on(table, days)


def _calendar_days(text: str) -> str:
    fields = calendar_fields(text)
    rule = DayRule(
        days=sum(1 << day for day in fields.days if day > 0),
        last_day=False,
        nearest=0,
        months=sum(1 << month for month in fields.months),
        weekdays=sum(1 << (day + 1) % 7 for day in fields.weekdays),
        nth=frozenset(),
        both=True,
    )
    if min(fields.days) > 0:
        days = _days(rule)
    else:
        months = _month_names(sorted(fields.months)) or "the month"
        days = f"on the {_positions(day for day in fields.days if day)} day of {months}"
        days += f", but only if it is {_only_if_weekday(rule)}" if rule.weekdays_restricted else ""
    years = sorted(fields.years)
    if len(years) == len(YEARS):
        return days
    return f"{days or 'every day'} in {_listed([str(year) for year in years], years)}"


def _rrule_days(text: str) -> str:
    rule = parse_rrule(text)
    days = _day_parts(rule.days)
    words = f"{days}, " if days else ""
    if rule.interval > 1 or not days:
        words += f"{_every_nth(rule.interval, rule.days.unit)} "
    words += f"from {_date(rule.start)}"
    if rule.until:
        words += f" until {_date(rule.until)}"
    return f"{words}, {plural(rule.limit, 'time')} in total" if rule.limit else words


def _day_parts(parts: DayParts) -> str:
    period = "year" if parts.unit == "year" and not parts.months else "month"
    names = [(WEEKDAY_NAMES[(day + 1) % 7], n) for day, n in parts.weekdays]
    weekdays = [f"the {_positions([n])} {it} of the {period}" if n else f"{it}s" for it, n in names]
    if parts.weekdays == tuple((day, 0) for day in range(5)):
        weekdays = ["weekdays"]
    months = _month_names(parts.months)
    conditions = [
        parts.month_days and f"on the {_positions(parts.month_days)} day of the month",
        parts.year_days and f"on the {_positions(parts.year_days)} day of the year",
        weekdays and f"on {_joined(weekdays)}",
        parts.weeks and f"in the {_positions(parts.weeks)} week of the year",
        months and f"in {months}",
        parts.positions and f"the {_positions(parts.positions)} of these days in each {parts.unit}",
    ]
    return ", only ".join(str(it) for it in conditions if it)


def _every_nth(count: int, unit: str) -> str:
    return f"every {unit if count == 1 else plural(count, unit)}"


def _date(day: date) -> str:
    return f"{day.day} {day:%b %Y}"


def _month_names(months: Sequence[int]) -> str:
    """List the months; empty for all or none."""
    return "" if len(months) == 12 else _spans(months, MONTH_NAMES, 1)


def _positions(numbers: Iterable[int]) -> str:
    """List positions, of which the negative ones count from the end: "5th and 2nd-last"."""
    ordered = sorted(numbers, key=lambda n: (n < 0, n))
    return _listed([_position(n) for n in ordered], ordered)


def _position(number: int) -> str:
    if number > 0:
        return _ordinal(number)
    return f"{_ordinal(-number)}-last" if number < -1 else "last"


def _cron(table: CronTable) -> str:
    return _times_on(table, _days(table.rule))


def _times_on(table: CronTable, days: str) -> str:
    minutes = [m for m in range(1440) if table.minutes >> m & 1]
    hours = sorted({m // 60 for m in minutes})
    of_hour = sorted({m % 60 for m in minutes})
    when, each_day = _time(table.seconds, of_hour, hours)
    if not days:
        return f"{when} every day" if each_day else when
    return f"{when} {days}"


def _time(seconds: Sequence[int], minutes: Sequence[int], hours: Sequence[int]) -> tuple[str, bool]:
    """Describe the time of day, and return whether "every day" should follow."""
    all_day = len(hours) == 24
    if len(seconds) > 1 and len(seconds) * len(minutes) * len(hours) > _LISTED:
        seconds_text = _interval_text(seconds, 60, "second")
        if seconds_text and all_day and len(minutes) == 60:
            return seconds_text, False
        seconds_text = seconds_text or f"At second {_listed([str(s) for s in seconds], seconds)}"
        within, each_day = _time((0,), minutes, hours)
        return f"{seconds_text} within these minutes: {within[0].lower()}{within[1:]}", each_day
    if all_day:
        return _every_hour(seconds[0], minutes), False
    if len(minutes) == 1 and len(hours) > 3 and (every := _interval_text(hours, 24, "hour")):
        return f"{every} at {_past(seconds[0], minutes)}", False
    count = len(seconds) * len(minutes) * len(hours)
    even = len(_gaps([h * 60 + m for h in hours for m in minutes])) == 1
    if len(minutes) == 1 or count <= _LISTED or (len(minutes) == 2 and even):
        return f"At {_clocks(seconds, minutes, hours)}", True
    return _within_hours(seconds[0], minutes, hours), True


def _every_hour(second: int, minutes: Sequence[int]) -> str:
    if every := _interval_text(minutes, 60, "minute"):
        return every + _tail(second)
    if _is_consecutive(minutes):
        return f"Every minute from :{minutes[0]:02} to :{minutes[-1]:02} of every hour" + _tail(
            second
        )
    return f"Every hour at {_past(second, minutes)}"


def _within_hours(second: int, minutes: Sequence[int], hours: Sequence[int]) -> str:
    every = _interval_text(minutes, 60, "minute")
    if every and _is_consecutive(hours):
        return f"{every} from {hours[0]:02}:00 to {hours[-1]:02}:{minutes[-1]:02}" + _tail(second)
    if _is_consecutive(minutes) and len(hours) == 1:
        span = f"{hours[0]:02}:{minutes[0]:02} to {hours[0]:02}:{minutes[-1]:02}"
        return f"Every minute from {span}" + _tail(second)
    ending = "s" if len(hours) > 1 else ""
    of_hours = f" in the hour{ending} {_listed([f'{h:02}' for h in hours], hours)}"
    if every:
        return every + of_hours + _tail(second)
    if _is_consecutive(minutes):
        span = f":{minutes[0]:02} to :{minutes[-1]:02}"
        return f"Every minute from {span}" + of_hours + _tail(second)
    return f"At {_past(second, minutes)}" + of_hours


def _is_consecutive(values: Sequence[int]) -> bool:
    return len(values) > 2 and values[-1] - values[0] == len(values) - 1


def _tail(second: int) -> str:
    return f" at second {second}" if second else ""


def _past(second: int, minutes: Sequence[int]) -> str:
    """Format minutes past the hour: ":15 and :45"."""
    return _listed([f":{m:02}" + (f":{second:02}" if second else "") for m in minutes], minutes)


def _clocks(seconds: Sequence[int], minutes: Sequence[int], hours: Sequence[int]) -> str:
    times = [(h * 60 + m) * 60 + s for h in hours for m in minutes for s in seconds]
    texts = [f"{t // 3600:02}:{t // 60 % 60:02}" for t in times]
    if any(seconds):
        texts = [f"{text}:{t % 60:02}" for text, t in zip(texts, times, strict=True)]
    return _listed(texts, times)


def _interval_text(values: Sequence[int], size: int, unit: str) -> str:
    """Return a text like "Every 5 minutes" if `values` divide `size` evenly from 0, else ""."""
    step = size // len(values)
    if len(values) < 2 or list(values) != list(range(0, size, step)):
        return ""
    return f"Every {unit}" if step == 1 else f"Every {step} {unit}s"


def _days(rule: DayRule) -> str:
    """Describe the date fields; empty if every date matches."""
    if rule.every_day:
        return ""
    months = [m for m in range(1, 13) if rule.months >> m & 1]
    in_months = "" if len(months) == 12 else f" in {_spans(months, MONTH_NAMES, 1)}"
    by_day = _by_day(rule) if rule.days_restricted else ""
    by_weekday = _by_weekday(rule) if rule.weekdays_restricted else ""
    if by_day and by_weekday:
        if rule.both:
            days = f"on {by_day} of the month, but only if it is {_only_if_weekday(rule)}"
        else:
            days = f"on {by_day} of the month, and also on {by_weekday}"
        return f"{days},{in_months}" if in_months else days
    # If either field suffices, the unrestricted one matches every date, as in `0 0 1-31 6 mon`.
    if not rule.both or not (by_day or by_weekday):
        return f"every day{in_months}"
    if by_weekday:
        return f"on {by_weekday}{in_months}"
    if rule.last_day or rule.nearest:
        return f"on {by_day} of {_spans(months, MONTH_NAMES, 1) if in_months else 'the month'}"
    return _dates(rule, months)


def _dates(rule: DayRule, months: Sequence[int]) -> str:
    days = [d for d in range(1, 32) if rule.days >> d & 1]
    if len(months) == 12:
        return f"on the {_ordinals(days)} of the month"
    if len(months) == 1:
        return f"on {_listed([str(d) for d in days], days)} {MONTH_NAMES[months[0] - 1]}"
    return f"on the {_ordinals(days)} of {_spans(months, MONTH_NAMES, 1)}"


def _by_day(rule: DayRule) -> str:
    days = [d for d in range(1, 32) if rule.days >> d & 1]
    parts = [f"the {_ordinals(days)}"] if days else []
    if rule.last_day:
        parts.append("the last day")
    if rule.nearest == 31:
        parts.append("the last Monday-to-Friday day")
    elif rule.nearest:
        parts.append(f"the Monday-to-Friday day nearest the {_ordinal(rule.nearest)}")
    return _listed(parts)


def _by_weekday(rule: DayRule) -> str:
    if rule.nth:
        return f"{_nths(rule)} of the month"
    days = [d for d in range(7) if rule.weekdays >> d & 1]
    if days == _WORKING:
        return "weekdays"
    return _joined([f"{WEEKDAY_NAMES[d]}s" for d in _monday_first(days)])


def _only_if_weekday(rule: DayRule) -> str:
    """Return the weekdays as the end of "only if it is …"."""
    if rule.nth:
        return f"{_nths(rule)} of the month"
    days = [d for d in range(7) if rule.weekdays >> d & 1]
    if days == _WORKING:
        return "a weekday"
    return _joined([f"a {WEEKDAY_NAMES[d]}" for d in _monday_first(days)], "or")


def _monday_first(days: Sequence[int]) -> list[int]:
    return sorted(days, key=lambda d: (d - 1) % 7)


def _nths(rule: DayRule) -> str:
    words = ("last", "first", "second", "third", "fourth", "fifth")
    which = sorted(rule.nth, key=lambda pair: (pair[1] or 9, pair[0]))
    return _joined([f"the {words[n]} {WEEKDAY_NAMES[day]}" for day, n in which])


def _spans(values: Sequence[int], names: Sequence[str], first: int) -> str:
    """List the names of `values`; four or more in a row become "March to September"."""
    if len(values) > 3 and values[-1] - values[0] == len(values) - 1:
        return f"{names[values[0] - first]} to {names[values[-1] - first]}"
    return _joined([names[v - first] for v in values])


def _ordinal(day: int) -> str:
    ending = "th" if 10 < day % 100 < 14 else {1: "st", 2: "nd", 3: "rd"}.get(day % 10, "th")
    return f"{day}{ending}"


def _ordinals(days: Sequence[int]) -> str:
    return _listed([_ordinal(d) for d in days], days)


def _listed(words: Sequence[str], values: Sequence[int] = ()) -> str:
    """Join `words`, shortening a long list with evenly spaced `values`: 08:00, 10:00 … 18:00."""
    gaps = _gaps(values)
    if len(words) > 3 and len(gaps) == 1:
        if gaps == {1}:
            return f"{words[0]} to {words[-1]}"
        if len(words) > _LISTED:
            return f"{words[0]}, {words[1]} … {words[-1]}"
    return _joined(words)


def _gaps(values: Sequence[int]) -> set[int]:
    return {b - a for a, b in pairwise(values)}


def _joined(words: Sequence[str], last: str = "and") -> str:
    if len(words) < 2:
        return "".join(words)
    return f"{', '.join(words[:-1])} {last} {words[-1]}"
