"""The previous date of another job or of the job itself, and the order of a backfill."""

from datetime import date, timedelta

import pytest

from croncord.errors import Invalid
from croncord.features.backfills.service import BackfillService
from croncord.features.waiting.service import ReleaseService
from croncord.operations.jobs import JobQuery
from croncord.operations.runs import RunRef
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

TODAY, DAY, HOUR = NOON.date(), timedelta(days=1), 3600
FRIDAY, SUNDAY, MONDAY = date(2026, 1, 2), date(2026, 1, 4), date(2026, 1, 5)
DAILY, WEEKDAYS = "0 13 * * *", "0 13 * * MON-FRI"
ITSELF = {"wait_for": [{"job": "totals", "date": "previous"}]}


@pytest.fixture
async def backend():
    async with planner_backend() as it:
        yield it


async def backfill(backend, name, days, **options):
    service = backend.services.get(BackfillService)
    await service.start(ADMIN, name, since=NOON - days * DAY, until=NOON, **options)
    await backend.schedule()


async def ran(backend):
    return [it.business_date for it in await backend.end_all()]


@pytest.mark.parametrize(
    ("load", "report", "expected", "warns"),
    [
        (DAILY, {"schedule": DAILY}, SUNDAY, False),
        (WEEKDAYS, {"schedule": WEEKDAYS}, FRIDAY, False),
        (WEEKDAYS, {"schedule": DAILY}, FRIDAY, False),
        (DAILY, {"schedule": WEEKDAYS}, FRIDAY, True),
        ("@manual", {"schedule": DAILY}, FRIDAY, True),
        (
            DAILY,
            {"schedule": DAILY, "business_days": {"week": "MON,TUE,WED,THU,FRI"}},
            FRIDAY,
            False,
        ),
    ],
)
async def test_the_previous_date_of_a_monday(backend, load, report, expected, warns):
    await backend.job("extract", schedule=load)
    await backend.job("load", after=["extract"])
    await backend.job("report", wait_for=[{"job": "load", "date": "previous"}], **report)
    await backend.start("report", business_date=str(MONDAY))
    for day in (FRIDAY + DAY, *({FRIDAY, SUNDAY} - {expected}), expected):
        assert not backend.running("report")
        await backend.start("load", business_date=str(day))
        await backend.end("load")
    assert backend.running("report")
    found = (await backend.services.jobs.checks.warnings(ADMIN, JobQuery(job="report"))).warnings
    assert ["business_days.week" in it for it in found] == [True] * warns


async def test_the_first_date_starts_and_a_failed_date_holds_the_next(backend):
    await backend.job("totals", schedule=DAILY, **ITSELF)
    await backend.wait(HOUR)
    failed = await backend.end("totals", "failed")
    await backend.wait(24 * HOUR)
    assert not backend.running()
    await backend.services.reruns.rerun(ADMIN, failed.id)
    await backend.schedule()
    assert await ran(backend) == [TODAY, TODAY + DAY]


async def test_the_own_previous_date_follows_the_schedule(backend):
    await backend.job("totals", schedule="0 13 * * SUN", **ITSELF)
    for day in (SUNDAY, SUNDAY + 14 * DAY, SUNDAY + 7 * DAY):
        await backend.start("totals", business_date=str(day))
    assert await ran(backend) == [SUNDAY + it * DAY for it in (0, 7, 14)]


async def test_a_failure_from_before_the_condition_was_added_counts(backend):
    await backend.job("totals", schedule=DAILY)
    await backend.wait(HOUR)
    await backend.end("totals", "failed")
    await backend.services.jobs.patch(ADMIN, "totals", ITSELF)
    await backend.wait(24 * HOUR)
    assert backend.runs("totals")[-1].is_waiting


async def test_a_date_without_work_does_not_hold_the_next(backend):
    await backend.job("totals", schedule=DAILY, exit_codes={"nothing": [1]}, **ITSELF)
    await backfill(backend, "totals", 3)
    await backend.end("totals")
    await backend.end("totals", "failed")
    assert await ran(backend) == [TODAY - DAY]


async def test_a_skipped_date_causes_an_alert_and_a_release_continues(backend):
    await backend.job("totals", schedule=DAILY, paused=True, wait_until="1h", **ITSELF)
    await backend.wait(HOUR)
    await backend.services.jobs.resume(ADMIN, "totals")
    for hours in (24, 1, 23):
        await backend.wait(hours * HOUR)
    assert [it.detail for it in backend.notifications("totals")] == [
        f"still missing: job totals for {TODAY}"
    ]
    release = RunRef(run=backend.runs("totals")[-1].id)
    await backend.services.get(ReleaseService).release(ADMIN, release)
    for _ in range(2):
        await backend.schedule()
        assert len(await ran(backend)) == 1
        await backend.wait(24 * HOUR)


async def test_a_job_that_waits_for_itself_can_be_renamed_and_deleted(backend):
    await backend.job("totals", **ITSELF)
    await backend.services.jobs.patch(ADMIN, "totals", {"name": "sums"})
    job = backend.state.job_named("sums")
    assert (job.version, job.spec.awaited_jobs) == (2, ["sums"])
    await backend.services.jobs.delete(ADMIN, "sums")
    backend.state.check()


async def test_waiting_for_itself_needs_an_alert(backend):
    with pytest.raises(Invalid, match="without an alert"):
        await backend.job("totals", wait_expired="skip", **ITSELF)


async def test_a_backfill_of_a_job_that_waits_for_itself_runs_one_date_at_a_time(backend):
    await backend.job("totals", schedule=DAILY, **ITSELF)
    await backfill(backend, "totals", 3, max_parallel=3)
    assert len(backend.running()) == 1
    assert await ran(backend) == [TODAY - it * DAY for it in (3, 2, 1)]


@pytest.mark.parametrize("max_parallel", [1, 2])
@pytest.mark.parametrize("items", [[], ["eu"]])
@pytest.mark.parametrize("is_met", [True, False])
async def test_a_backfill_starts_its_dates_in_order(backend, is_met, items, max_parallel):
    await backend.job("load")
    fields = {"wait_for": [{"job": "load"}], "wait_until": "10m", "for_each": {"items": items}}
    await backend.job("report", schedule=DAILY, **fields)
    await backfill(backend, "report", 3, max_parallel=max_parallel)
    days = [TODAY - it * DAY for it in (3, 2, 1)]
    for day in days[:0:-1]:
        await backend.start("load", business_date=str(day))
        await backend.end("load")
    assert not backend.running()
    first, _, last = sorted(backend.runs("report"), key=lambda it: it.nominal_time)
    assert first.id in (await backend.services.runs.get(ADMIN, last.id)).waits_for
    if is_met:
        await backend.start("load", business_date=str(days[0]))
        await backend.end("load")
    else:
        await backend.wait(600)
    expected = days if is_met else days[1:]
    assert sorted(it.business_date for it in backend.running()) == expected[:max_parallel]
    assert sorted(await ran(backend)) == expected
