"""What the figures say about jobs: also what happened long ago, and not more than a caller may see."""

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.metrics import exposition
from croncord.service import Caller
from croncord.service.metrics import jobs
from tests.support.backend.services import ADMIN


async def figures(backend, caller=ADMIN):
    """Return the value of each figure by name and job."""
    return {
        (family.name.removeprefix("croncord_job_"), sample.labels["job_name"]): sample.value
        for family in await backend.services.metrics.families(caller)
        for sample in family.samples
        if "job_name" in sample.labels
    }


async def value(backend, name, caller=ADMIN):
    families = {family.name: family for family in await backend.services.metrics.families(caller)}
    return families[name].samples[0].value


async def test_a_job_that_never_ran_has_no_time_of_success(backend):
    await backend.job("new")
    assert await figures(backend) == {
        ("consecutive_failures", "new"): 0,
        ("open_failures", "new"): 0,
        ("paused", "new"): 0,
    }


async def test_a_run_with_nothing_to_do_is_no_last_success(backend):
    await backend.job(exit_codes={"nothing": [1]})
    await backend.ran(state="failed")
    assert ("last_success_timestamp_seconds", "backup") not in await figures(backend)


async def test_the_last_success_is_reported_after_any_number_of_failures(backend):
    await backend.job()
    run_id = await backend.ran(state="succeeded")
    ended_at = backend.run_history.get(run_id).finished_at.timestamp()
    assert (await figures(backend))["last_success_timestamp_seconds", "backup"] == ended_at
    for _ in range(7):
        await backend.ran(state="failed")
    told = await figures(backend)
    assert told["last_success_timestamp_seconds", "backup"] == ended_at
    assert told["consecutive_failures", "backup"] == 7
    assert told["open_failures", "backup"] == 1
    again = backend.run_history.get(await backend.ran(state="succeeded")).finished_at.timestamp()
    assert (await figures(backend))["last_success_timestamp_seconds", "backup"] == again


async def test_a_success_and_its_failures_between_two_looks_are_not_overlooked(backend):
    await backend.job()
    await backend.ran(state="succeeded")
    await figures(backend)
    run_id = await backend.ran(state="succeeded")
    for _ in range(6):
        await backend.ran(state="failed")
    ended_at = backend.run_history.get(run_id).finished_at.timestamp()
    assert (await figures(backend))["last_success_timestamp_seconds", "backup"] == ended_at


async def test_a_scrape_reads_only_the_jobs_that_have_changed(backend, monkeypatch):
    for name in ("one", "two"):
        await backend.job(name)
        await backend.ran(name, state="succeeded")
        for _ in range(5):
            await backend.ran(name, state="failed")
    backend.replica.state.results.clear()  # as after an upgrade
    assert sum("last_success_timestamp_seconds" in name for name, _ in await figures(backend)) == 2
    await backend.ran("two", state="failed")
    asked, page = [], backend.run_history.page
    monkeypatch.setattr(
        backend.run_history, "page", lambda it, **more: asked.append(it) or page(it, **more)
    )
    assert (await figures(backend))["consecutive_failures", "two"] == 6
    assert [it.job_id for it in asked] == [backend.replica.state.job_named("two").id]


async def job_lines(backend, caller=ADMIN):
    lines = exposition(await backend.services.metrics.families(caller))
    return {it for it in lines if "job_name=" in it}


async def test_jobs_above_the_limit_lack_only_durations_and_zeros(backend, monkeypatch):
    names = ("first", "second", "third")
    for name in names:
        await backend.job(name)
    await backend.job("idle", paused=True, tags=["team-a"])
    for state in ("failed", "succeeded", "failed", "failed", "succeeded"):
        for name in names:
            await backend.ran(name, state=state)
        monkeypatch.setattr(jobs, "JOBS_MAX", 4)
        lines = await job_lines(backend)
        monkeypatch.setattr(jobs, "JOBS_MAX", 1)
        omitted = {it for it in lines if "duration" in it or it.endswith(" 0")}
        assert await job_lines(backend) == lines - {it for it in omitted if "first" not in it}
    assert await value(backend, "croncord_jobs_omitted") == 3

    monkeypatch.setattr(jobs, "JOBS_MAX", 0)
    limited = Caller("token:x", "viewer", "", grants=(Grant(role="viewer", tags=("team-a",)),))
    assert await job_lines(backend, limited) == {'croncord_job_paused{job_name="idle"} 1'}


@pytest.mark.parametrize("role", ["viewer", "admin"])
async def test_a_limited_caller_reads_no_names_of_other_jobs(backend, role):
    await backend.job("mine", tags=["team-a"])
    await backend.job("theirs", tags=["team-b"])
    limited = Caller("token:x", role, "", grants=(Grant(role="viewer", tags=("team-a",)),))
    assert {job for _, job in await figures(backend, limited)} == {"mine"}
    assert await value(backend, "croncord_jobs_omitted", limited) == 0
