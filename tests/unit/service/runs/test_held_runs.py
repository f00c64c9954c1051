"""What users are told about held runs."""

import pytest

from croncord.operations import Input, ReadInput
from croncord.operations.cluster import ClusterPause
from croncord.operations.jobs import JobQuery
from croncord.service.cluster.job_checks import JobChecksService
from croncord.service.jobs.check import JobCheck
from croncord.service.runs.pending_reason import waits_for
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy


@pytest.fixture
async def backend():
    """The job `report` has a scheduled run that waits for `load` until 12:11."""
    async with planner_backend() as opened:
        await opened.job("load")
        limits = {"wait_until": "10m", "must_end_by": "5m"}
        await opened.job("report", schedule="1 12 * * *", wait_for=["load"], **limits)
        await opened.wait(61)
        yield opened


def explained(backend):
    (run,) = backend.runs("report")
    return waits_for(backend.state, run, backend.clock.now(), "n1").text


async def test_a_wait_that_is_met_during_a_pause_starts_on_resume(backend):
    await backend.services.cluster.pause(ADMIN, ClusterPause())
    assert explained(backend).endswith(", and is held until the cluster is resumed.")
    await backend.start("load")
    await backend.end("load")
    assert not backend.running("report")
    assert explained(backend).endswith(" is held until the cluster is resumed.")
    await backend.services.cluster.resume(ADMIN, Input())
    await backend.wait(1)
    assert len(backend.running("report")) == 1


async def test_a_paused_run_misses_its_deadline_and_expires_as_an_open_failure(backend):
    await backend.services.jobs.pause(ADMIN, "report")
    await backend.wait(301)
    await backend.raise_alarms()
    assert [it.kind for it in backend.notifications("report")] == ["too_long"]
    await backend.wait(301)
    assert [it.kind for it in backend.notifications("report")] == ["too_long", "missed"]
    (run,) = backend.runs("report")
    assert [it.run.id for it in backend.state.failures.of_job(run.job_id)] == [run.id]


async def test_a_paused_job_says_how_many_runs_it_holds(backend):
    await backend.services.jobs.pause(ADMIN, "report")
    found = await backend.services.get(JobCheck).warnings(ADMIN, JobQuery(job="report"))
    assert [it for it in found.warnings if it.startswith("The pause holds 1 run, ")]


async def test_an_edit_that_has_ended_a_held_run_says_how_to_repeat_it(backend):
    await backend.services.jobs.pause(ADMIN, "report")
    await backend.services.jobs.patch(ADMIN, "report", {"wait_for": []})
    found = await backend.services.get(JobCheck).warnings(ADMIN, JobQuery(job="report"))
    assert [it for it in found.warnings if "`croncord problem rerun report`" in it]


async def test_a_continued_rollout_still_holds_for_its_dead_canary_and_doctor_says_so(backend):
    await backend.job("patch", target={"every_node": True}, rollout={"batch": 1})
    run_id = await backend.start("patch")
    await backend.end("patch")
    await backend.end("patch")
    await backend.end("patch", "failed")
    backend.down = {"n2"}
    await backend.services.reruns.resume(ADMIN, run_id)
    await backend.wait(60)
    assert not backend.running("patch")
    checks = await backend.services.get(JobChecksService).checks(ADMIN, ReadInput())
    assert [it.message for it in checks.items] == ["patch: the rollout is held: n2 is down"]
    backend.down = set()
    await backend.wait(1)
    assert [it.target for it in backend.running("patch")] == ["n3"]
