"""Day fields with L, W and #, compared with their definitions day by day."""

import calendar
import random
from datetime import UTC, date, datetime, timedelta

import pytest

from croncord.schedule import compile_schedule
from croncord.schedule.explain import explain

START = datetime(2027, 12, 31, 12, tzinfo=UTC)
DAYS = [date(2028, 1, 1) + timedelta(days=n) for n in range(430)]
FIRST_WEEK = ",".join(f"{day}#1" for day in ("MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"))


def month_of(day):
    return [day.replace(day=n + 1) for n in range(calendar.monthrange(day.year, day.month)[1])]


def in_range(entry, number, low, high):
    span, _, step = entry.partition("/")
    first, _, last = span.replace("*", f"{low}-{high}").partition("-")
    return number in range(int(first), int(last or first) + 1, int(step or 1))


def is_day(entry, day):
    if entry == "L":
        return day == month_of(day)[-1]
    if entry.endswith("W"):
        wanted = min(int(entry[:-1]), month_of(day)[-1].day)
        working = [it for it in month_of(day) if it.isoweekday() <= 5]
        return day == min(working, key=lambda it: abs(it.day - wanted))
    return in_range(entry, day.day, 1, 31)


def is_weekday(entry, day):
    weekday = day.isoweekday() % 7
    if not entry.endswith("L") and "#" not in entry:
        return in_range(entry, weekday, 0, 6)
    if int(entry[0]) != weekday:
        return False
    alike = [it for it in month_of(day) if it.weekday() == day.weekday()]
    return day == alike[-1] if entry.endswith("L") else alike.index(day) + 1 == int(entry[2])


def defined_days(days, weekdays):
    combine = all if days.startswith("*") or weekdays.startswith("*") else any
    return [
        day
        for day in DAYS
        if combine(
            [
                any(is_day(it, day) for it in days.split(",")),
                any(is_weekday(it, day) for it in weekdays.split(",")),
            ]
        )
    ]


def scheduled_days(days, weekdays):
    schedule = compile_schedule(f"0 0 {days} * {weekdays}", "UTC", anchor=START)
    return [it.date() for it in schedule.between(START, START + timedelta(len(DAYS)), len(DAYS))]


def random_fields(draw):
    gap = draw.randint(3, 29)
    days = [
        "*",
        f"*/{draw.randint(2, 9)}",
        f"{draw.randint(1, 31)}W",
        f"L,{draw.randint(1, 31)}",
        f"1-{gap - 1},{gap + 1}-31,L",
        f"{draw.randint(1, 3)}-{draw.randint(29, 31)},L",
        f"{gap}-31/2,L",
    ]
    marks = ["#1", "#2", "#3", "#4", "#5", "L"]
    some = draw.sample(range(7), draw.randint(1, 7))
    weekdays = [
        "*",
        "*",
        ",".join(map(str, some)),
        ",".join(f"{it}{draw.choice(marks)}" for it in [*some, some[0]]),
        ",".join(f"{it}{draw.choice(marks)}" for it in range(7)),
    ]
    return draw.choice(days), draw.choice(weekdays)


@pytest.mark.parametrize("seed", range(4))
def test_day_fields_match_their_definitions(seed):
    draw = random.Random(seed)
    for _ in range(30):
        fields = random_fields(draw)
        assert scheduled_days(*fields) == defined_days(*fields), fields


def test_thirty_days_and_the_last_are_not_every_day():
    assert scheduled_days("2-31,L", "*") == [it for it in DAYS if it.day != 1]
    assert explain("0 0 2-31,L * *") == "At 00:00 on the 2nd to 31st and the last day of the month"


def test_seven_numbered_weekdays_are_not_every_day():
    assert scheduled_days("*", FIRST_WEEK) == [it for it in DAYS if it.day <= 7]
