"""The next run of jobs that keep to calendars, against looking at every tick."""

from itertools import islice

import msgspec
import pytest

from croncord.domain.calendars import closed_by, read_calendar
from croncord.domain.jobs.timetable import Timetable
from croncord.service.jobs import next_allowed_time
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.state.calendars import PutCalendar
from tests.support.builders import NOON, Cluster

CALENDARS = {
    "weekend": {"weekdays": ["sat", "sun"]},
    "office": {"kind": "allowed", "times": ["09:00-17:00"], "timezone": "Europe/Berlin"},
    "never": {"times": ["00:00-24:00"]},
}
SCHEDULES = ("*/7 * * * *", "@hourly", "30 2 * * *", "0 12 * * SAT", "@manual")


@pytest.fixture
def cluster():
    cluster = Cluster()
    for name, fields in CALENDARS.items():
        spec = read_calendar({"name": name} | fields)
        cluster.do(PutCalendar(at=NOON, by="user:ada", calendar=spec))
    for names in ((), ("weekend",), ("office",), ("weekend", "office"), ("never",)):
        for schedule in SCHEDULES:
            name = f"{schedule} {'-'.join(names)}"
            cluster.add_job(name=name, schedule=schedule, calendars=names)
    cluster.add_job(name="paused", schedule="@hourly", paused=True)
    return cluster


def by_looking(state, job):
    """Return the first open tick among the next thousands."""
    calendars = [state.calendars[name] for name in job.spec.calendars]
    ticks = islice(Timetable(job, {}).undecided(), 5000)
    return (
        None if job.spec.paused else next((t for t in ticks if not closed_by(calendars, t)), None)
    )


@pytest.mark.full
@pytest.mark.heavy
@pytest.mark.parametrize("at_once", [7, 10_000])
def test_the_next_run_is_the_first_scheduled_time_that_is_open(cluster, monkeypatch, at_once):
    monkeypatch.setattr(next_allowed_time, "LOOKED_AT", at_once)
    known, state = OpenTicks(), cluster.state
    for job in state.jobs.values():
        for due in islice(Timetable(job, {}).undecided(), 0, 900, 50):
            later = msgspec.structs.replace(job, next_due=due)
            found = {known.next(state, later) for _ in range(5000 // at_once + 1)}
            assert found - {None} == {by_looking(state, later)} - {None}
