"""The forecasts that are updated job by job, against looking at every job."""

import asyncio
import random
from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.jobs.scheduled_times import pace
from croncord.domain.jobs.timetable import Timetable
from croncord.operations.timeline import TimelineQuery
from croncord.service import Caller
from croncord.service.alert_routing import alert_coverage
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.jobs.planned_runs import PlannedRuns
from croncord.service.jobs.timeline import TimelineService
from croncord.service.jobs.upcoming import UpcomingRuns
from croncord.service.lookup import job_ids_with_tags, jobs_of
from croncord.text.timestamps import iso_utc
from tests.support.backend.services import ADMIN

TEAM = Caller("token:team", "viewer", "", grants=(Grant(role="viewer", tags=("a",)),))
VIEWS = ((ADMIN, ()), (ADMIN, ("b",)), (TEAM, ()), (TEAM, ("b",)))
SCHEDULES = (
    *("H H * * *", "H H * * *", "0 3 * * *", "H H * * MON", "H * * * *", "H/20 * * * *"),
    *("0,30 0 3 * * *", "@every 5s", "@every 7m", "@manual", "@after-end 10m"),
)


def random_fields(chance):
    return {
        "schedule": chance.choice(SCHEDULES),
        "tags": chance.sample(["a", "b", "c"], 2),
        "calendars": chance.choice([[], [], ["closed"]]),
        "paused": chance.random() < 0.1,
        "notify": {"on": chance.choice([[], ["late"], ["failure"]])},
    }


async def change_something(backend, chance, number):
    state = backend.replica.state
    job = chance.choice([*state.jobs.values()])
    match chance.choice(["create", "edit", "edit", "rename", "delete", "run", "run", "calendar"]):
        case "create":
            await backend.job(f"new-{number}", **random_fields(chance))
        case "edit":
            other = chance.choice([*state.jobs.values()])
            spec = replace(other.spec, name=job.name, tags=tuple(chance.sample("abc", 2)))
            state.put_job(replace(job, spec=spec, next_due=other.next_due))
        case "rename":
            state.put_job(replace(job, spec=replace(job.spec, name=f"renamed-{number}")))
        case "delete":
            state.remove_job(job)
        case "run" if job.next_due:
            following = Timetable(job, state.calendars).first_after(job.next_due)
            state.put_job(replace(job, next_due=following))
        case "calendar":
            start = chance.randrange(18)
            await backend.put_calendar("closed", {"times": [f"{start:02}:00-{start + 6:02}:00"]})


def check_coming(coming, state, jobs, now):
    hour_ahead, seldom, often, later = now + timedelta(minutes=62), [], {}, []
    for job in jobs:
        if at := OpenTicks().next(state, job):
            seconds = pace(job.spec.schedule, job.spec.timezone)
            if seconds is None or seconds > 3600:
                seldom.append((iso_utc(at), job.id, job.name))
            elif at <= hour_ahead:
                often.setdefault(seconds, []).append((iso_utc(at), job.name))
            else:
                later.append((iso_utc(at), job.name, job.name))
    listed = sorted((at, name) for at, _, name in (sorted(seldom) + sorted(later))[:8])
    assert [(it.at, it.name) for it in coming.seldom] == listed
    assert [
        (it.every_seconds, it.total, [(job.at, job.name) for job in it.jobs]) for it in coming.often
    ] == [(seconds, len(runs), sorted(runs)[:3]) for seconds, runs in sorted(often.items())]


def check_ahead(ahead, state, jobs, hour):
    names, active = [[] for _ in ahead.minutes], [it for it in jobs if not it.spec.paused]
    counted = [it for it in active if it.spec.schedule != ("@every 5s",)]
    for job in counted:
        timetable = Timetable(job, state.calendars)
        for at in filter(timetable.allows, timetable.between(hour, hour + timedelta(hours=25))):
            names[(at - hour) // timedelta(minutes=1)].append(job.name)
    assert (ahead.minutes, ahead.often) == ([*map(len, names)], len(active) - len(counted))
    by_time = {iso_utc(hour + timedelta(minutes=minute)): it for minute, it in enumerate(names)}
    for collision in ahead.collisions:
        assert [it.name for it in collision.jobs] == by_time[collision.at]
        assert collision.launches == len(collision.jobs) >= 3


def check_coverage(coverage, jobs):
    assert coverage.without_channel == sorted(it.name for it in jobs)
    silent = sorted(it.name for it in jobs if it.spec.notify.on == ("late",))
    assert coverage.without_event == ({"failure": silent} if silent else {})


@pytest.mark.parametrize("count", [12, 40])
async def test_each_view_follows_random_changes(backend, count):
    chance, client = random.Random(count), backend.services.state_client
    await backend.put_calendar("closed", {"times": ["00:00-06:00"]})
    for number in range(count):
        await backend.job(f"job-{number}", **random_fields(chance))
    now = client.now().replace(second=0, microsecond=0)
    client.now = lambda: now
    timeline, planned = (
        TimelineService(backend.services),
        PlannedRuns(client, now.replace(minute=0)),
    )
    for number in range(40):
        await change_something(backend, chance, number)
        now += timedelta(minutes=chance.choice([0, 1, 20]))
        for caller, tags in chance.sample(VIEWS, 2):
            state, job_ids = client.state, job_ids_with_tags(client.state, caller, tags)
            jobs = jobs_of(state, job_ids)
            check_coming(await timeline.coming(caller, TimelineQuery(tag=tags)), state, jobs, now)
            check_ahead(await planned.count(job_ids, now), state, jobs, planned.hour)
            visible = jobs_of(state, job_ids_with_tags(state, caller, ()))
            check_coverage(await alert_coverage(client, caller), visible)


async def test_cancelled_and_concurrent_readers_lose_no_change(backend, monkeypatch):
    client = backend.services.state_client
    now = client.now().replace(second=0, microsecond=0)
    upcoming = UpcomingRuns(client, OpenTicks(), lambda _job: True)
    planned = PlannedRuns(client, now.replace(minute=0))
    for number in range(20):
        await backend.job(f"job-{number}", schedule="H * * * *")
    for module in ("changed_jobs", "jobs.planned_runs"):
        monkeypatch.setattr(f"croncord.service.{module}.checkpoint", lambda: asyncio.sleep(0))

    def read():
        return asyncio.gather(upcoming.coming(now), planned.count(None, now))

    for _ in range(3):
        reading = read()
        await asyncio.sleep(0)
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)
    jobs = jobs_of(client.state, None)
    for coming, ahead in await asyncio.gather(read(), read()):
        check_coming(coming, client.state, jobs, now)
        check_ahead(ahead, client.state, jobs, planned.hour)


async def test_a_time_zone_that_this_node_lacks_breaks_no_forecast(page_client, backend):
    await page_client.sign_in()
    await backend.job("on mars", schedule="@daily")
    state = backend.replica.state
    job = state.job_named("on mars")
    state.put_job(replace(job, spec=replace(job.spec, timezone="Mars/Olympus")))
    assert "on mars" in await page_client.text("/")
    assert "No scheduled runs" in await page_client.text("/day")


@pytest.mark.parametrize("corrected_max", [0, 100])
async def test_past_runs_follow_the_jobs_that_join_and_leave_a_view(
    backend, monkeypatch, corrected_max
):
    monkeypatch.setattr("croncord.service.jobs.timeline._CORRECTED_JOBS_MAX", corrected_max)
    timeline, ids = backend.services.get(TimelineService), {}
    for name, tag, failures in (("stays", "a", 1), ("leaves", "a", 2), ("joins", "b", 4)):
        ids[name] = (await backend.job(name, tags=[tag], schedule="@manual")).id
        for _ in range(failures):
            await backend.ran(name, state="failed")

    async def shown():
        steps = (await timeline.last_day(TEAM, ())).steps
        failed = await timeline.failed_jobs(TEAM, ())
        return sum(it.states.get("failed", 0) for it in steps), {*failed}

    assert await shown() == (3, {ids["stays"], ids["leaves"]})
    await backend.services.jobs.patch(ADMIN, "leaves", {"tags": ["b"]})
    assert await shown() == (1, {ids["stays"]})
    await backend.services.jobs.patch(ADMIN, "joins", {"tags": ["a"]})
    assert await shown() == (5, {ids["stays"], ids["joins"]})
