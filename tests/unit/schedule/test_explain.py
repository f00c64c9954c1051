"""Schedules in English: tests/data/explain.txt, and that the words are true."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from croncord.errors import ScheduleError
from croncord.schedule import check_schedule, next_times
from croncord.schedule.explain import explain, explain_all

TABLE = Path(__file__).parents[2] / "data" / "explain.txt"
LINES = [
    tuple(cell.strip() for cell in line.split("|"))
    for line in TABLE.read_text("utf-8").splitlines()
    if not line.startswith("#")
]


@pytest.mark.parametrize(("expr", "english"), LINES, ids=[expr for expr, _ in LINES])
def test_a_schedule_is_said_in_english(expr, english):
    check_schedule(expr, "UTC")
    assert explain(expr) == english


def test_different_schedules_of_the_table_are_not_said_alike():
    """Those that are said alike must be due alike."""
    after = datetime(2026, 1, 1, tzinfo=UTC)
    by_words = {}
    for expr, english in LINES:
        by_words.setdefault(english, []).append(next_times(expr, "UTC", after, 40))
    for times in by_words.values():
        assert times.count(times[0]) == len(times)


@pytest.mark.parametrize(
    ("either", "both"), [("0 0 1-7 * 1", "0 0 1-7 * */7"), ("0 0 10 * 3", "0 0 */9 * 3")]
)
def test_whether_one_or_both_day_fields_must_match_is_said(either, both):
    assert ", and also on " in explain(either)
    assert ", but only if it is " in explain(both)


def test_h_is_said_as_the_time_drawn_for_the_job():
    said = explain("H H * * *", "nightly-backup")
    assert said == "At 04:15 every day"
    after = datetime(2026, 1, 1, tzinfo=UTC)
    assert next_times("15 4 * * *", "UTC", after, 1) == [after + timedelta(hours=4, minutes=15)]


@pytest.mark.parametrize("expr", ["", "* * *", "@sometimes", "99 * * * *"])
def test_what_is_no_schedule_is_not_explained(expr):
    with pytest.raises(ScheduleError):
        explain(expr)


def test_a_job_that_runs_when_its_machine_starts_is_not_called_manual():
    assert explain_all(["@manual"], timezone="UTC", on_boot=True) == "When its host boots"
    words = "At 02:30 every day (UTC); when its host boots"
    assert explain_all(["30 2 * * *"], timezone="UTC", on_boot=True) == words
    assert (
        explain_all(["@daily", "*/5 * * * *"], timezone="UTC")
        == "At 00:00 every day (UTC); every 5 minutes"
    )


@pytest.mark.parametrize(
    ("expr", "ending"),
    [
        ("30 2 * * *", "every day (Asia/Kolkata)"),
        ("@hourly", "at :00 (Asia/Kolkata)"),
        ("*/5 * * * MON", "on Mondays (Asia/Kolkata)"),
        ("0 9 B * *", "business days (Asia/Kolkata)"),
        ("@at 2027-01-01 02:30", "02:30:00 (Asia/Kolkata)"),
        ("@at 2027-01-01 02:30Z", "02:30:00 (UTC)"),
        ("@oncalendar 05:00 Asia/Tokyo", "every day (Asia/Tokyo)"),
        ("*/5 * * * *", "Every 5 minutes"),
        ("@every 1d", "was set"),
        ("@manual", "another job"),
    ],
)
def test_the_description_names_the_zone_that_its_times_depend_on(expr, ending):
    assert explain(expr, timezone="Asia/Kolkata").endswith(ending)
