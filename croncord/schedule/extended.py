"""Parser for `BASE [every N UNIT from DATE] [roll RULE] [shift N]`, and for `B` in cron."""

import re
from datetime import date
from functools import lru_cache, partial
from typing import NamedTuple, cast

from croncord.errors import ScheduleError
from croncord.schedule.business import BusinessCalendar
from croncord.schedule.cron import DayRule, cron_table, year_mask
from croncord.schedule.day_sets import YEARS, Unit, day_number, every_nth, from_years, span
from croncord.schedule.day_table import EACH_BUSINESS_DAY, Base, DayTable, Origin
from croncord.schedule.dialect import ALIASES, canonical_cron
from croncord.schedule.kinds import CronSchedule
from croncord.schedule.on_calendar import calendar_base
from croncord.schedule.rrule_days import rrule_base
from croncord.schedule.rules import clock_rule
from croncord.schedule.zones import DAY, Zone, zone, zone_near

_CLAUSES = ("every", "roll", "shift")
_ROLLS = ("next", "previous", "next-in-month", "previous-in-month")
_MAX_SHIFT = 60
_MAX_EVERY = 1000


class Every(NamedTuple):
    periods: int
    unit: Unit
    start: date


class Extended(NamedTuple):
    """A parsed expression that goes beyond cron."""

    base: Base
    every: Every | None
    roll: str
    shift: int

    @property
    def text(self) -> str:
        """The canonical form."""
        text = self.base.text
        if self.every:
            text += f" every {self.every.periods} {self.every.unit}s from {self.every.start}"
        if self.roll:
            text += f" roll {self.roll}"
        return f"{text} shift {self.shift:+}" if self.shift else text


@lru_cache(maxsize=4096)
def parse_extended(text: str, hash_key: str = "") -> Extended:
    """Parse an expression. Raises a ScheduleError that names the invalid part."""
    head, *rest = re.split(r"(?i) (every|roll|shift)\b", " ".join(text.split()))
    base = _base(head, hash_key)
    names = [name.lower() for name in rest[::2]]
    if names != [name for name in _CLAUSES if name in names]:
        raise ScheduleError("write `every`, `roll` and `shift` in this order, and each only once")
    clauses = {name: value.strip().lower() for name, value in zip(names, rest[1::2], strict=True)}
    return Extended(
        base,
        _every(clauses["every"]) if "every" in clauses else None,
        _roll(clauses["roll"]) if "roll" in clauses else "",
        _shift(clauses["shift"]) if "shift" in clauses else 0,
    )


def compile_extended(
    text: str,
    place: Zone,
    dst: str,
    business: BusinessCalendar,
    processed: frozenset[Origin],
    *,
    created: int,
) -> CronSchedule:
    """Compile the canonical form of an expression."""
    if own_zone := parse_extended(text).base.zone:
        place = zone(own_zone)
    return _compile(text, place, dst, business, processed, past=place.updates_before(created))


@lru_cache(maxsize=16384)
def _compile(
    text: str,
    place: Zone,
    dst: str,
    business: BusinessCalendar,
    processed: frozenset[Origin],
    *,
    past: int,
) -> CronSchedule:
    base, every, roll, shift = parse_extended(text)
    days = base.days
    last = base.last
    if every:
        days &= every_nth(every.periods, every.unit, day_number(every.start))
    if base.last_is_utc:
        here = zone_near(place, last).stretch(last)
        # In a repeated hour, the first occurrence of each of its times has passed.
        last = max(last + here.offset, here.start + here.before - 1)
    if days >> (end := max(last // DAY + 1, 0)):
        days &= span(0, end)
    own = frozenset(it for it in processed if it.expression == text)
    table = DayTable(base._replace(text=text, days=days, last=last), roll, shift, business, own)
    key = (text, place, dst, business, own) if table.uses_business_days else (text, place, dst)
    return CronSchedule(key, table, place, clock_rule(dst, wildcard=base.times.wildcard), past)


def cron_part(base: Base) -> str:
    """Return a cron base as plain cron, with `*` in place of business days."""
    columns = base.text.split()
    if base.numbers:
        columns[-3] = "*"
    return " ".join(columns)


def _base(text: str, hash_key: str) -> Base:
    text = ALIASES.get(text.lower(), text)
    if not text.startswith("@"):
        return _cron_base(text, hash_key)
    if found := re.fullmatch(r"(?i)@(oncalendar|rrule)\b[ =:]*(.*)", text):
        return rrule_base(found[2]) if found[1].lower() == "rrule" else calendar_base(found[2])
    raise ScheduleError(
        f"{text!r} cannot be combined with `every`, `roll` or `shift`; "
        "use a cron expression, @oncalendar or @rrule"
    )


def _cron_base(text: str, hash_key: str) -> Base:
    columns = text.split()
    marked = [it for it in columns if re.search(r"(?i)(?:^|[\d,-])b(?:$|[,/-])", it)]
    numbers: tuple[int, ...] = ()
    if marked and len(columns) in {5, 6}:
        if marked != [columns[-3]]:
            raise ScheduleError(
                "B (business day) is allowed only in the day of month field, as in `0 9 7B * *`"
            )
        numbers = _business_numbers(marked[0].upper())
        columns[-3] = "*"
    columns = canonical_cron(" ".join(columns), hash_key).split()
    days = _cron_days(cron_table(" ".join(columns)).rule)
    if numbers:
        columns[-3] = marked[0].lower()
    return Base(" ".join(columns), cron_table(f"{' '.join(columns[:-3])} * * *"), days, numbers)


@lru_cache(maxsize=1024)
def _cron_days(rule: DayRule) -> int:
    return from_years(partial(year_mask, rule))


def _business_numbers(column: str) -> tuple[int, ...]:
    if column == "B":
        return EACH_BUSINESS_DAY
    numbers: set[int] = set()
    for item in column.split(","):
        found = re.fullmatch(r"(-?\d+)B(?:-(-?\d+)B)?", item)
        if not found:
            raise ScheduleError(
                f"day of month: {column!r} is not valid; write B alone, or business days such as "
                "7B, -1B, 2B-6B or 5B,-2B, and put plain days in a separate schedule"
            )
        first = int(found[1])
        last = int(found[2] or found[1])
        if not (1 <= abs(first) <= 31 and 1 <= abs(last) <= 31):
            raise ScheduleError(
                f"day of month: {item!r}: business days count from 1B to 31B, or from -1B to -31B"
            )
        if first > last or first < 0 < last:
            raise ScheduleError(
                f"day of month: {item!r}: a range must ascend and count from one end of the "
                "month, as in 2B-6B or -3B--1B"
            )
        numbers.update(range(first, last + 1))
    return tuple(sorted(numbers))


def _every(text: str) -> Every:
    found = re.fullmatch(r"(\d+)? ?(day|week|month)s? from (.+)", text)
    if not found:
        raise ScheduleError(
            f"every: {text!r} needs a number of days, weeks or months and a start date, "
            "as in `every 2 weeks from 2027-05-05`"
        )
    periods = int(found[1] or 1)
    if not 1 <= periods <= _MAX_EVERY:
        raise ScheduleError(f"every: {periods} is not between 1 and {_MAX_EVERY}")
    try:
        start = date.fromisoformat(found[3])
    except ValueError:
        raise ScheduleError(f"every: {found[3]!r} is not a date such as 2027-05-05") from None
    if start.year not in YEARS:
        raise ScheduleError(f"every: the year must be between {YEARS[0]} and {YEARS[-1]}")
    return Every(periods, cast("Unit", found[2]), start)


def _roll(text: str) -> str:
    rule = text.replace(" ", "-")
    if rule not in _ROLLS:
        raise ScheduleError(f"roll: {text!r} is not one of {', '.join(_ROLLS)}")
    return rule


def _shift(text: str) -> int:
    count = int(text.replace(" ", "")) if re.fullmatch(r"[+-]? ?\d+", text) else 0
    if not 1 <= abs(count) <= _MAX_SHIFT:
        raise ScheduleError(
            f"shift: {text!r} is not a number of business days from +1 to +{_MAX_SHIFT}, "
            f"or from -1 to -{_MAX_SHIFT}"
        )
    return count
