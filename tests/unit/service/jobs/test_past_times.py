"""A save never accepts a new one-time run that cannot start, and restores always work."""

import json
import tomllib
from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from croncord.errors import Invalid
from croncord.features.imports.operations import ImportWish
from croncord.features.imports.service import ImportService
from croncord.jobfiles.export import write_jobs
from croncord.jobfiles.reader import FileError, read_each
from croncord.operations.job_plans import DesiredJobs, PlanRequest
from croncord.service.plans.commit import Save, commit_changes
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.manual_clock import ManualClock

NOW = datetime(2027, 3, 24, 12, tzinfo=UTC)
PAST = "is in the past"


@pytest.fixture
async def backend():
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(NOW))
        yield backend
        await backend.close()


def sale(seconds, **fields):
    schedule = f"@at {NOW + timedelta(seconds=seconds):%FT%T}"
    return {"name": "sale", "script": "true", "schedule": schedule, **fields}


def stored(backend):
    return backend.replica.state.job_named("sale")


async def apply(backend, *jobs):
    return await backend.services.plans.apply(ADMIN, PlanRequest(body=DesiredJobs(jobs=jobs)))


async def ended(backend):
    """Store a job whose time was three seconds ago, and return its export."""
    job = await backend.services.jobs.create(ADMIN, sale(-3, created_at="2027-03-01T00:00:00Z"))
    return write_jobs([msgspec.to_builtins(job)], as_json=False)


@pytest.mark.parametrize("seconds", [0, -3, -400 * 86400])
async def test_a_request_with_a_past_time_is_rejected(backend, seconds):
    jobs = backend.services.jobs
    with pytest.raises(Invalid, match=PAST):
        await jobs.create(ADMIN, sale(seconds))
    with pytest.raises(Invalid, match=PAST):
        await jobs.replace(ADMIN, "sale", sale(seconds))
    await jobs.create(ADMIN, sale(1))
    with pytest.raises(Invalid, match=PAST):
        await jobs.patch(ADMIN, "sale", {"schedule": ["@daily", sale(seconds)["schedule"]]})
    with pytest.raises(Invalid, match=PAST):
        await jobs.replace(ADMIN, "sale", sale(seconds, created_at="2027-03-24T12:00:00Z"))
    assert stored(backend).next_due == NOW + timedelta(seconds=1)


async def test_a_time_zone_cannot_move_the_run_into_the_past(backend):
    await backend.services.jobs.create(ADMIN, sale(600))
    with pytest.raises(Invalid, match=PAST):
        await backend.services.jobs.patch(ADMIN, "sale", {"timezone": "Asia/Tokyo"})


async def test_a_file_is_rejected_for_an_hour_after_its_time(backend):
    request = PlanRequest(body=DesiredJobs(jobs=(sale(-3599),)))
    (error,) = (await backend.services.plans.plan(ADMIN, request)).errors
    assert (error.field, PAST in error.message) == ("schedule", True)
    await apply(backend, sale(-3600))
    assert stored(backend).next_due is None


async def test_a_time_that_passes_before_the_commit_is_rejected(backend):
    await ended(backend)
    checked_at = NOW - timedelta(seconds=5)
    save = Save(
        "1" * 16, msgspec.structs.replace(stored(backend).spec, name="b"), 0, False, checked_at
    )
    services = backend.services
    with pytest.raises(Invalid, match=PAST):
        await commit_changes(services.state_client, services.patterns, ADMIN, [save])


async def test_an_ended_job_can_be_applied_edited_and_rolled_back(backend):
    export = await ended(backend)
    jobs = backend.services.jobs
    assert [it.change for it in (await apply(backend, sale(-3))).items] == ["unchanged"]
    await jobs.patch(ADMIN, "sale", {"script": "date", "timezone": "Asia/Tokyo"})
    await jobs.patch(ADMIN, "sale", {"schedule": "@daily"})
    await apply(backend, *tomllib.loads(export)["jobs"])
    assert stored(backend).next_due is None
    await jobs.patch(ADMIN, "sale", {"schedule": "@daily"})
    await jobs.restore(ADMIN, "sale", 1)
    assert stored(backend).next_due is None


async def test_an_export_is_restored_and_starts_nothing(backend):
    export = await ended(backend)
    await backend.services.jobs.delete(ADMIN, "sale")
    _, (definition,) = read_each("a.toml", export.encode(), FileError(""), size_max=10**6)
    await apply(backend, definition.fields)
    assert stored(backend).next_due is None


@pytest.mark.parametrize("is_dkron", [False, True])
async def test_an_export_is_imported_and_starts_nothing(backend, is_dkron):
    text = await ended(backend)
    await backend.services.jobs.delete(ADMIN, "sale")
    if is_dkron:
        shell = {"executor": "shell", "executor_config": {"command": "true"}}
        text = json.dumps([{"name": "sale", "schedule": sale(-3)["schedule"] + "Z", **shell}])
    await backend.services.get(ImportService).run(ADMIN, ImportWish(text=text))
    assert stored(backend).next_due is None
