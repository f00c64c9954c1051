"""After an edit or a scheduled run, the forecasts cost what has changed."""

import asyncio
import sys
from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import JobSpec
from croncord.features.timeline.operations import TimelineQuery as RowsQuery
from croncord.features.timeline.service import JobTimelineService
from croncord.operations.timeline import TimelineQuery
from croncord.schedule import compile_schedule, cron
from croncord.service import Caller
from croncord.service.alert_routing import alert_coverage
from croncord.service.jobs.timeline import TimelineService
from croncord.service.jobs.warnings import schedule_summary
from croncord.state.state import ClusterState
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.builders import NOON
from tests.support.counting_loop import SECONDS_PER_STEP, CountingLoop

pytestmark = pytest.mark.guard

FEW, MANY = 200, 2000
TEAM = Caller("token:team", "viewer", "", grants=(Grant(role="viewer", tags=("team",)),))
VIEWS = {"admin": (ADMIN, ()), "limited": (TEAM, ()), "tag": (ADMIN, ("team",))}


async def calls_of(work):
    calls = 0

    def count(_frame, event, _argument):
        nonlocal calls
        calls += event == "call"

    sys.setprofile(count)
    try:
        await work
    finally:
        sys.setprofile(None)
    return calls


async def costs_with(backend, count):
    """Return the calls of each read after a change, and the runs in the busiest minutes."""
    client, state = backend.services.state_client, backend.replica.state
    now = client.now()
    client.now = lambda: now
    await backend.job("edited", schedule="@daily", tags=["team"])
    first, timeline = state.job_named("edited"), backend.services.get(TimelineService)
    for number in range(count):
        schedule = f"{number // 60} {number % 60} {'*' if number % 2 else number % 24} * * *"
        job = replace(first, id=f"{number:016x}")
        job = replace(job, spec=replace(job.spec, name=f"job-{number}", schedule=(schedule,)))
        state.put_job(replace(job, next_due=Timetable(job, {}).first_after(now)))

    async def edit(minute):
        await backend.services.jobs.patch(ADMIN, "edited", {"schedule": f"{minute} * * * *"})

    async def run(_minute):
        job = state.job_named("edited")
        state.put_job(replace(job, next_due=Timetable(job, {}).first_after(job.next_due)))

    costs = {}
    for view, (caller, tags) in VIEWS.items():
        query = TimelineQuery(tag=tags)
        for minute, change in enumerate((edit, edit, run)):  # the first edit fills the indexes
            await change(minute)
            key = view, change.__name__
            costs["coming", *key] = await calls_of(timeline.coming(caller, query))
            costs["coverage", *key] = await calls_of(alert_coverage(client, caller))
            costs["ahead", *key] = await calls_of(timeline.ahead(caller, query))
    ahead = await timeline.ahead(ADMIN, TimelineQuery())
    return costs, sum(it.launches for it in ahead.collisions)


def test_reads_after_a_change_cost_the_same_among_many_jobs():
    async def measure(count):
        with fast_directory() as directory:
            backend = await Backend.open(directory)
            try:
                return await costs_with(backend, count)
            finally:
                await backend.close()

    # On this loop, time stands still during a read, so that no pause adds calls.
    with asyncio.Runner(loop_factory=CountingLoop) as runner:
        (few, _), (many, listed) = (runner.run(measure(count)) for count in (FEW, MANY))
    allowance = {"coming": 50, "coverage": 50, "ahead": 5 * listed}
    grown = {key: (few[key], it) for key, it in many.items() if it > few[key] + allowance[key[0]]}
    assert not grown


@pytest.mark.parametrize("view", ["limited", "tag"])
async def test_a_new_job_makes_no_view_count_the_others_again(view, monkeypatch):
    (caller, tags), seen = VIEWS[view], set()
    with fast_directory() as directory:
        backend = await Backend.open(directory)
        timeline, rows = (backend.services.get(it) for it in (TimelineService, JobTimelineService))
        tomorrow = RowsQuery(tag=tags, since=backend.clock.now() + timedelta(days=1), limit=1)

        async def read():
            await timeline.last_day(caller, tags)
            await timeline.failed_jobs(caller, tags)
            await rows.rows(caller, tomorrow)

        def cells(day, job_ids, cells=backend.run_history.totals._cells):
            seen.update(job_ids)
            return cells(day, job_ids)

        def timetable(job, calendars):
            seen.add(job.id)
            return Timetable(job, calendars)

        monkeypatch.setattr("croncord.service.jobs.timeline.FRESH_SECONDS", (3600, 3600))
        now = backend.clock.now()
        monkeypatch.setattr(backend.services.state_client, "now", lambda: now)
        for number in range(10):
            await backend.job(f"job-{number}", schedule="@hourly", tags=["team"])
        await read()
        new = await backend.job("a new job", schedule="@hourly", tags=["team"])
        monkeypatch.setattr(backend.run_history.totals, "_cells", cells)
        monkeypatch.setattr("croncord.features.timeline.plan.Timetable", timetable)
        await read()
        await backend.close()
    assert seen == {new.id}


def test_croniter_parses_each_field_once(monkeypatch):
    import croniter  # noqa: PLC0415  # as `cron_table` does

    parsed, parse = [], croniter.croniter
    monkeypatch.setattr(
        croniter, "croniter", lambda *it, **options: parsed.append(it) or parse(*it, **options)
    )
    cron.cron_table.cache_clear()
    for minute in range(1440):
        compile_schedule(f"{minute % 60} {minute // 60} 13 2,7 *", "UTC", anchor=NOON)
    assert 0 < len(parsed) <= 60 + 24 + 1


def test_a_summary_of_many_schedules_does_not_block_the_loop():
    schedule = tuple(f"* {minute}-59 2 * * *" for minute in range(20))
    spec = JobSpec(name="a", script="true", schedule=schedule, timezone="Europe/Berlin")

    async def longest_turn():
        summary = schedule_summary(spec, None, ClusterState(), NOON)
        return await asyncio.get_running_loop().longest_turn(summary)

    with asyncio.Runner(loop_factory=CountingLoop) as runner:
        assert runner.run(longest_turn()) < 0.050 / SECONDS_PER_STEP
