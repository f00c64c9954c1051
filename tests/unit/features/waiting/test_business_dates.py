"""The business date of instants, and of the runs of each trigger."""

from datetime import date, datetime, timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.model import JobSpec
from croncord.domain.runs.business_date import business_date, day_start
from croncord.errors import Invalid
from croncord.features.backfills.service import BackfillService
from croncord.operations.jobs import JobQuery
from croncord.service.runs.views import with_business_date
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

TODAY, DAY = NOON.date(), timedelta(days=1)


@pytest.fixture
async def backend():
    async with planner_backend() as it:
        yield it


def dates(backend, name):
    return [run.business_date for run in backend.runs(name)]


@pytest.mark.parametrize(
    ("zone", "starts_at", "day", "instant"),
    [
        ("Asia/Tokyo", "5:00", "2027-01-01", "2026-12-31T20:00Z"),
        ("Europe/Berlin", "02:30", "2027-03-28", "2027-03-28T01:00Z"),
        ("Europe/Berlin", "02:30", "2027-10-31", "2027-10-31T00:30Z"),
        ("America/Santiago", "00:00", "2024-09-08", "2024-09-08T04:00Z"),
        ("America/Santiago", "23:30", "2024-04-06", "2024-04-07T02:30Z"),
    ],
)
def test_the_date_changes_once_also_across_clock_changes(zone, starts_at, day, instant):
    spec = JobSpec(
        name="a", script="true", schedule=("@manual",), timezone=zone, day_starts_at=starts_at
    )
    day, start = date.fromisoformat(day), datetime.fromisoformat(instant)
    assert day_start(spec, day) == start
    found = [business_date(spec, start + timedelta(minutes=it)) for it in range(-200, 200)]
    assert found == [day - DAY] * 200 + [day] * 200


@pytest.mark.parametrize("text", ["", "24:00", "5", "05:00:30", "05:00\n"])
async def test_an_invalid_start_of_day_is_refused(backend, text):
    with pytest.raises(Invalid, match="day_starts_at"):
        await backend.job("a", day_starts_at=text)


@pytest.mark.parametrize("text", ["2027-02-30", "20270131", "0001-01-01", "today"])
async def test_an_invalid_date_is_refused(backend, text):
    await backend.job("a")
    with pytest.raises(Invalid, match="business_date"):
        await backend.start("a", business_date=text)


async def test_schedules_backfills_and_delayed_runs_use_their_own_time(backend):
    await backend.job("a", schedule="0 13 * * *", day_starts_at="14:00")
    await backend.wait(3600)
    await backend.start("a", at=f"{TODAY + DAY}T14:00")
    await backend.wait(1)
    backfills = backend.services.get(BackfillService)
    await backfills.start(ADMIN, "a", since=NOON - 2 * DAY, until=NOON)
    assert dates(backend, "a") == [TODAY + it * DAY for it in (-1, 1, -3, -2)]


async def test_steps_joins_resumes_and_reruns_keep_the_date(backend):
    await backend.job("a")
    await backend.job("b", after=["a"], timezone="Pacific/Auckland")
    await backend.job("join", after=["a", "b"], after_mode="all")
    first = await backend.start("a", business_date="2024-02-29")
    await backend.end("a")
    failed = await backend.end("b", "failed")
    reruns = backend.services.reruns
    for repeat, run_id in ((reruns.resume, failed.id), (reruns.rerun, first)):
        await repeat(ADMIN, run_id)
        await backend.schedule()
        await backend.end_all()
    assert dates(backend, "b") == dates(backend, "join") == [date(2024, 2, 29)] * 3


NEW_YORK_CLOSE = "@oncalendar *-*~1 20:00 America/New_York"


@pytest.mark.parametrize(
    ("schedule", "day"),
    [
        ([NEW_YORK_CLOSE], "2025-11-30"),
        ([NEW_YORK_CLOSE, "@oncalendar *-01-02 9:00 America/New_York"], "2025-11-30"),
        (
            [
                "@rrule DTSTART;TZID=America/New_York:20250131T200000 RRULE:FREQ=MONTHLY;BYMONTHDAY=-1"
            ],
            "2025-11-30",
        ),
    ],
)
async def test_the_date_is_in_the_time_zone_of_the_schedule(backend, schedule, day):
    await backend.job("a", schedule=schedule)
    since, until = (datetime.fromisoformat(f"2025-{it}-05T00:00Z") for it in (11, 12))
    await backend.services.get(BackfillService).start(ADMIN, "a", since=since, until=until)
    assert dates(backend, "a") == [date.fromisoformat(day)]


async def test_scheduled_and_manual_runs_and_the_end_of_the_date_use_that_zone(backend):
    await backend.job("a", schedule="@oncalendar 20:00 America/New_York")
    await backend.job("b", wait_for=[{"job": "a"}])
    await backend.start("a")
    await backend.end("a")
    await backend.start("b")
    assert not backend.running()
    await backend.wait(13 * 3600)
    await backend.end("a")
    assert backend.running("b")
    await backend.start("a")
    assert dates(backend, "a") == [TODAY] * 3


async def test_schedules_in_several_time_zones_get_a_warning(backend):
    await backend.job("a", schedule=[NEW_YORK_CLOSE, "0 6 * * *"])
    [warning] = (await backend.services.jobs.checks.warnings(ADMIN, JobQuery(job="a"))).warnings
    assert "America/New_York and UTC, but all business dates are those of UTC" in warning


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "replace"])
@pytest.mark.parametrize("items", [[], ["eu"]])
async def test_runs_for_given_dates_queue(backend, overlap, items):
    await backend.job("a", overlap=overlap, for_each={"items": items})
    days = [TODAY - it * DAY for it in (3, 2, 1)]
    for day in days:
        await backend.start("a", business_date=str(day))
    assert [(it.business_date, it.kill) for it in await backend.end_all()] == [
        (day, None) for day in days
    ]


async def test_an_idempotency_key_covers_the_date(backend):
    await backend.job("a")
    await backend.start("a", business_date="2024-02-29", idempotency_key="k")
    with pytest.raises(Invalid):
        await backend.start("a", business_date="2024-03-01", idempotency_key="k")


async def test_a_stored_run_without_a_date_gets_that_of_the_job_s_time_zone(backend):
    await backend.job("a", timezone="Pacific/Auckland")
    run = backend.state.open_runs[await backend.start("a")]
    stored = replace(run, business_date=None)
    assert with_business_date(backend.state, stored).business_date == TODAY + DAY
