"""The days on which schedules with business days are due, computed by counting days."""

from collections.abc import Callable, Iterator
from datetime import date, timedelta

from tests.simulation.batch.history import START, BatchHistory

DAY_SECONDS = 86400
DUE_SECONDS = 150
"""12:02 on the first day."""
Holidays = frozenset[date]
_DAYS = [date(2026, 11, 1) + timedelta(days=number) for number in range(61)]


def _is_open(day: date, holidays: Holidays) -> bool:
    return day.weekday() < 5 and day not in holidays


def shift(day: date, step: int, holidays: Holidays) -> date:
    """Return the next (1) or previous (-1) business day."""
    return _roll(day + timedelta(days=step), step, holidays)


def _roll(day: date, step: int, holidays: Holidays) -> date:
    return day if _is_open(day, holidays) else shift(day, step, holidays)


def _roll_in_month(day: date, holidays: Holidays) -> date:
    rolled = _roll(day, 1, holidays)
    return rolled if rolled.month == day.month else _roll(day, -1, holidays)


def _numbered(holidays: Holidays, *indexes: int) -> list[date]:
    months = ([it for it in _DAYS if it.month == n and _is_open(it, holidays)] for n in (11, 12))
    return [month[index] for month in months for index in indexes]


EACH_BUSINESS_DAY = "2 12 B * *"
RULES: dict[str, Callable[[Holidays], list[date | None]]] = {
    EACH_BUSINESS_DAY: lambda closed: [it if _is_open(it, closed) else None for it in _DAYS],
    "2 12 -1B * *": lambda closed: _numbered(closed, -1),
    "2 12 2B,-3B * *": lambda closed: _numbered(closed, 1, -3),
    "2 12 -3B--2B * *": lambda closed: _numbered(closed, -3, -2),
    "2 12 1,27 * * roll previous": lambda closed: [
        _roll(it, -1, closed) for it in _DAYS if it.day in (1, 27)
    ],
    "2 12 28 * * roll next-in-month": lambda closed: [
        _roll_in_month(it, closed) for it in _DAYS if it.day == 28
    ],
    "2 12 * * * every 3 days from 2026-11-01 shift -1": lambda closed: [
        shift(it, -1, closed) for it in _DAYS[::3]
    ],
    "@oncalendar Thu,Sat 12:02 roll next": lambda closed: [
        _roll(it, 1, closed) for it in _DAYS if it.weekday() in (3, 5)
    ],
    "@rrule DTSTART:20261101T120200 RRULE:FREQ=DAILY;INTERVAL=4 shift +1": lambda closed: [
        shift(it, 1, closed) for it in _DAYS[::4]
    ],
}
"""The days of each expression. An occurrence keeps its position if the holidays change."""


def due_times(history: BatchHistory, rule: str) -> Iterator[tuple[float, bool]]:
    """Yield each occurrence's time once, and whether a change of the holidays has moved it."""
    original, done = RULES[rule](history.holidays[0][1]), set()
    ends = [*(saved for saved, _ in history.holidays[1:]), history.schedules_ended]
    for (_, holidays), until in zip(history.holidays, ends, strict=True):
        for position, day in enumerate(RULES[rule](holidays)):
            if day and position not in done and _time(day) < until:
                done.add(position)
                if _time(day) > history.schedules_began:
                    yield _time(day), day != original[position]


def _time(day: date) -> float:
    return (day - START.date()).days * DAY_SECONDS + DUE_SECONDS
