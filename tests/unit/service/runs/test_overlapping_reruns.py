"""A rerun while other steps are active never lets a later step start with outdated inputs."""

import pytest

from croncord.errors import Conflict
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN


@pytest.fixture
async def backend():
    async with planner_backend() as backend:
        await backend.job("extract")
        await backend.job("load", after=[{"job": "extract"}], overlap="allow")
        await backend.job("check", after=[{"job": "load"}])
        await backend.job("publish", after=[{"job": "check"}], after_mode="all")
        yield backend


async def rerun(backend, run_id):
    await backend.wait(1)
    run = await backend.services.reruns.rerun(ADMIN, run_id)
    await backend.schedule()
    return run.id


async def test_a_superseded_step_that_finishes_last_starts_nothing(backend):
    first = await backend.start("extract")
    await backend.end("extract")
    await rerun(backend, first)
    await backend.end("extract")
    _outdated, current = backend.running("load")
    await backend.finish(current.id, node=current.node)
    await backend.schedule()
    await backend.end_all()
    (check,), (publish,) = backend.runs("check"), backend.runs("publish")
    assert (check.upstream, publish.joined) == (current.id, (check.id,))
    assert await backend.outcome(first) == ("succeeded", "4 of 4 steps succeeded")


@pytest.mark.parametrize("name", ["extract", "load", "publish"])
async def test_a_step_cannot_be_rerun_while_it_or_an_earlier_step_is_being_repeated(backend, name):
    first = await backend.start("extract")
    await backend.end_all()
    await rerun(backend, first)
    with pytest.raises(Conflict, match="repeated"):
        await rerun(backend, backend.runs(name)[0].id)
    assert len(backend.state.open_runs) == 1


async def test_a_run_with_outdated_inputs_cannot_be_repeated(backend):
    first = await backend.start("extract")
    await backend.end("extract")
    failed = await backend.end("load", "failed")
    await rerun(backend, first)
    await backend.end_all()
    for repeat in (backend.services.reruns.rerun, backend.services.reruns.resume):
        with pytest.raises(Conflict, match="an earlier step has been repeated"):
            await repeat(ADMIN, failed.id)


async def test_a_repeated_resume_request_gets_its_first_answer_after_an_upstream_rerun(backend):
    first = await backend.start("extract")
    await backend.end("extract")
    failed = await backend.end("load", "failed")
    resumed = await backend.services.reruns.resume(ADMIN, failed.id)
    await rerun(backend, first)
    assert (await backend.services.reruns.resume(ADMIN, failed.id)).id == resumed.id


async def test_queued_runs_of_one_workflow_run_start_in_the_order_of_their_creation(backend):
    await backend.job("report", after=[{"job": "extract"}])
    first = await backend.start("extract")
    for _ in range(6):
        await backend.end("extract")
        await rerun(backend, first)
    ended = [run.id for run in await backend.end_all() if run.job == "report"]
    assert ended == [run.id for run in backend.runs("report")]
