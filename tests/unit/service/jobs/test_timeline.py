import asyncio
from datetime import datetime, timedelta

import pytest

from croncord.domain.jobs.scheduled_times import pace
from croncord.operations.timeline import TimelineQuery
from croncord.service.jobs.timeline import TimelineService
from tests.support.backend.services import ADMIN, VIEWER


def at(text):
    return datetime.fromisoformat(text)


async def test_outcomes_are_counted_by_half_hours_up_to_now(backend):
    await backend.job()
    for state in ("succeeded", "succeeded", "failed"):
        await backend.ran(state=state)
    past = await backend.services.get(TimelineService).past(VIEWER, TimelineQuery())
    assert past.steps[-1].states == {"succeeded": 2, "failed": 1}
    assert all(step.states == {} for step in past.steps[:-1])
    first, last = at(past.steps[0].at), at(past.steps[-1].at)
    assert last - first == timedelta(hours=11, minutes=30)
    assert last <= backend.clock.now() < last + timedelta(minutes=30)
    assert not past.is_partial


async def test_launches_are_counted_minute_by_minute_from_the_full_hour(backend):
    await backend.job("hourly", schedule="5 * * * *")
    await backend.job("often", schedule="*/5 * * * *")
    await backend.job("paused", schedule="5 * * * *", paused=True)
    await backend.job("hand", schedule="@manual")
    ahead = await backend.services.get(TimelineService).ahead(VIEWER, TimelineQuery())
    assert at(ahead.since).minute == 0
    for hour in range(25):
        minutes = ahead.minutes[hour * 60 : hour * 60 + 60]
        assert minutes[5] == 2
        assert [minute for minute, count in enumerate(minutes) if count] == list(range(0, 60, 5))
    assert (ahead.often, ahead.collisions) == (0, [])


async def test_jobs_with_a_lowercase_h_are_counted_at_their_own_minutes(backend):
    for number in range(20):
        await backend.job(f"j{number}", schedule="h * * * *")
    ahead = await backend.services.get(TimelineService).ahead(VIEWER, TimelineQuery())
    assert max(ahead.minutes) < 20


async def test_what_runs_more_than_once_a_minute_is_left_out_and_said(backend):
    await backend.job("breathless", schedule="@every 5s")
    ahead = await backend.services.get(TimelineService).ahead(VIEWER, TimelineQuery())
    assert (ahead.often, sum(ahead.minutes)) == (1, 0)


async def test_three_jobs_of_one_minute_collide_until_they_are_spread(backend):
    for name in ("a", "b", "c"):
        await backend.job(name, schedule="0 3 * * *")
    (collision, *rest) = (
        await backend.services.get(TimelineService).ahead(VIEWER, TimelineQuery())
    ).collisions
    assert rest == []
    assert at(collision.at).hour == 3
    assert [job.name for job in collision.jobs] == ["a", "b", "c"]
    await backend.services.jobs.patch(ADMIN, "a", {"schedule": "H 4 * * *"})
    assert (
        await backend.services.get(TimelineService).ahead(VIEWER, TimelineQuery())
    ).collisions == []


async def test_concurrent_readers_wait_for_one_count(backend):
    await backend.job("hourly", schedule="5 * * * *")
    timeline = backend.services.get(TimelineService)
    answers = await asyncio.gather(*(timeline.ahead(VIEWER, TimelineQuery()) for _ in range(5)))
    assert all(answer is answers[0] for answer in answers)


async def test_the_same_jobs_at_many_times_are_listed_once_and_past_times_not_at_all(backend):
    for name in ("a", "b", "c"):
        await backend.job(name, schedule="*/15 * * * *")
    (collision,) = (
        await backend.services.get(TimelineService).ahead(VIEWER, TimelineQuery())
    ).collisions
    assert 95 <= collision.times <= 100
    assert at(collision.at) >= backend.clock.now() - timedelta(minutes=1)


async def test_what_comes_next_is_listed_by_name_or_by_its_pace(backend):
    for name, schedule in (("a", "*/5 * * * *"), ("b", "1-59/5 * * * *"), ("hourly", "@hourly")):
        await backend.job(name, schedule=schedule)
    await backend.job("nightly", schedule="0 3 * * *", timezone="Europe/Berlin")
    await backend.job("paused", schedule="0 3 * * *", paused=True)
    await backend.job("hand", schedule="@manual")
    coming = await backend.services.get(TimelineService).coming(VIEWER, TimelineQuery())
    assert [(job.name, job.timezone) for job in coming.seldom] == [("nightly", "Europe/Berlin")]
    assert at(coming.seldom[0].at) > backend.clock.now()
    told = [(pace.every_seconds, pace.total) for pace in coming.often]
    assert told == [(300, 2), (3600, 1)]
    assert {job.name for job in coming.often[0].jobs} == {"a", "b"}


async def test_what_starts_often_and_not_soon_is_listed_by_name_while_there_is_room(backend):
    tomorrow = backend.clock.now() + timedelta(days=1)
    await backend.job("now", schedule="* * * * *")
    await backend.job("from tomorrow", schedule="* * * * *", start_at=tomorrow.isoformat())
    coming = await backend.services.get(TimelineService).coming(VIEWER, TimelineQuery())
    ((job,), (pace,)) = (coming.seldom, coming.often)
    assert (job.name, at(job.at) >= tomorrow) == ("from tomorrow", True)
    assert [job.name for job in pace.jobs] == ["now"]
    for number in range(8):
        await backend.job(f"seldom-{number}", schedule="0 3 1 1 *")
    coming = await backend.services.get(TimelineService).coming(VIEWER, TimelineQuery())
    assert {job.name[:6] for job in coming.seldom} == {"seldom"}


@pytest.mark.parametrize(
    ("schedule", "seconds"),
    [
        (("*/5 8-17 * * 1-5",), 300),
        (("@every 90s",), 90),
        (("0 0 29 2 *",), 4 * 365 * 86400 + 86400),
        (("@daily", "@hourly"), 3600),
        (("@manual",), None),
        (("@at 2027-01-01T00:00:00Z",), None),
    ],
)
def test_the_pace_of_a_schedule(schedule, seconds):
    assert pace(schedule, "UTC") == seconds
