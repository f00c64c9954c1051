"""Scheduled times keep their identity when holidays change."""

from datetime import UTC, date, datetime, timedelta
from random import Random

import pytest

from croncord.schedule import (
    BusinessCalendar,
    compile_all,
    origins_of,
    parse_week,
    processed_origins,
    time_of,
)


def at(text):
    return datetime.fromisoformat(f"2027-{text}").replace(tzinfo=UTC)


def schedule(expr, *holidays, tz="UTC", processed=frozenset()):
    closed = frozenset(at(it).date() for it in holidays)
    business = BusinessCalendar(parse_week("MON-FRI"), closed.__contains__)
    return compile_all(
        expr.split(";"), tz, anchor=at("01-01"), business=business, processed=processed
    )


@pytest.mark.parametrize(
    ("expr", "due", "moved"),
    [
        ("0 9 -1B * *", "05-31 09:00", "05-28 09:00"),
        ("0 9,17 29 * * roll next", "05-31 17:00", "06-01 17:00"),
        ("0 9 1 * * shift -1;0 9 * * *", "05-31 09:00", "05-28 09:00"),
        ("0 9 B * *", "05-31 09:00", None),
        ("0 9 21B * *", "05-31 09:00", None),
    ],
)
def test_pending_time_follows_a_new_holiday(expr, due, moved):
    [origin] = origins_of(schedule(expr), at(due))
    assert time_of(schedule(expr, "05-31"), origin) == (moved and at(moved))


def test_days_that_land_on_one_are_all_its_origins():
    origins = origins_of(schedule("0 9 * * * roll next"), at("05-31 09:00"))
    assert [it.day.day for it in origins] == [29, 30, 31]


def test_origin_keeps_a_time_that_a_clock_change_skips():
    cairo = schedule("30 0 -1B * *", tz="Africa/Cairo")
    [origin] = origins_of(cairo, at("04-29 22:00"))
    assert (origin.day, origin.number, origin.second) == (date(2027, 4, 1), -1, 1800)
    assert time_of(cairo, origin) == at("04-29 22:00")


def test_only_the_unprocessed_times_of_a_day_move():
    expr, now = "0 9,17 -1B * *", at("05-28 12:00")
    processed = processed_origins(schedule(expr, "05-31"), schedule(expr), now)
    times = schedule(expr, processed=processed).between(now, at("07-01"), 9)
    assert times == [at("05-31 17:00"), at("06-30 09:00"), at("06-30 17:00")]


@pytest.mark.parametrize(
    "days",
    [
        "-1B * *",
        "3B,17B,-3B * *",
        "2B-6B * * shift +25",
        "1,15 * * roll previous",
        "L * * roll next shift -4",
        "B * * shift +2",
        "* * FRI roll next-in-month",
    ],
)
def test_no_origin_runs_twice_while_holidays_keep_changing(days):
    random, expr, now = Random(days), f"0 9,17 {days}", at("02-01")
    year = [f"{at('01-01') + timedelta(days=n):%m-%d}" for n in range(365)]
    current, ran = schedule(expr), []
    while now < at("12-01"):
        previous, now = now, now + timedelta(hours=random.randint(1, 90))
        ran += [it for due in current.between(previous, now, 99) for it in origins_of(current, due)]
        holidays = random.sample(year, 60)
        processed = processed_origins(current, schedule(expr, *holidays), now)
        current = schedule(expr, *holidays, processed=processed)
    assert len(ran) == len(set(ran)) > 10
