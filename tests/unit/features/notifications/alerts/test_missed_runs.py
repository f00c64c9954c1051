"""By when a job is expected to have succeeded again, as a table of days."""

from datetime import datetime

import pytest

from croncord.domain.calendar_model import CalendarSpec
from croncord.features.notifications.alerts import missed_runs
from croncord.features.notifications.alerts.missed_runs import Expectations
from croncord.state.calendars import PutCalendar
from tests.support.builders import Cluster

HOUR = 3600
OFFICE = "*/5 9-17 * * MON-FRI"


def day(text: str) -> datetime:
    """An instant of a week in November: `Fri 17:55:10`."""
    name, _, clock = text.partition(" ")
    number = 23 + ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun").index(name)
    return datetime.fromisoformat(f"2026-11-{number}T{clock}+00:00")


@pytest.mark.parametrize(
    ("schedule", "hours", "succeeded", "not_yet", "late"),
    [
        (OFFICE, 1, "Tue 10:00:10", "Tue 11:00:10", "Tue 11:00:11"),
        (OFFICE, 1, "Tue 17:55:10", "Wed 09:55:10", "Wed 09:55:11"),
        (OFFICE, 1, "Tue 17:45:10", "Tue 18:45:10", "Tue 18:45:11"),
        ("0 2 * * *", 26, "Tue 02:10:00", "Wed 04:10:00", "Wed 04:10:01"),
        ("0 2 * * MON,TUE,THU-SUN", 26, "Tue 02:10:00", "Thu 04:10:00", "Thu 04:10:01"),
        ("0 9,17 * * *", 17, "Tue 17:00:00", "Wed 10:00:00", "Wed 10:00:01"),
        ("0 9 * * *", 1, "Tue 09:00:00", "Wed 10:00:00", "Wed 10:00:01"),
        ("@manual", 1, "Tue 17:55:10", "Tue 18:55:10", "Tue 18:55:11"),
        ("@at 2026-11-24T12:00:00Z", 1, "Tue 12:00:10", "Sun 12:00:00", None),
    ],
)
def test_only_silence_that_the_schedule_does_not_make_counts(
    schedule, hours, succeeded, not_yet, late
):
    cluster = Cluster()
    cluster.now = day("Mon 00:00:00")
    job = cluster.add_job(schedule=schedule, expect_within_seconds=hours * HOUR)
    expected = Expectations()
    assert not expected.is_late(cluster.state, job, day(succeeded), day(not_yet))
    assert late is None or expected.is_late(cluster.state, job, day(succeeded), day(late))


def test_closed_days_do_not_count_however_many_scheduled_times_they_have(monkeypatch):
    monkeypatch.setattr(missed_runs, "_AT_ONCE", 10)
    cluster = Cluster()
    cluster.now = day("Mon 00:00:00")
    calendar = CalendarSpec(name="rest", weekdays=("wed", "thu"))
    cluster.do(PutCalendar(at=cluster.now, calendar=calendar))
    job = cluster.add_job(schedule="0 * * * *", expect_within_seconds=3 * HOUR, calendars=("rest",))
    expected, since = Expectations(), day("Tue 23:00:10")

    def is_late(now):
        looks = [expected.is_late(cluster.state, job, since, day(now)) for _ in range(9)]
        return looks[-1]

    times = ("Wed 12:00:00", "Thu 23:59:00", "Fri 02:00:10", "Fri 02:00:11")
    assert [is_late(now) for now in times] == [False, False, False, True]
