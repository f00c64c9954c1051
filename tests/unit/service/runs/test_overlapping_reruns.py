"""A rerun while other steps are active never lets a later step start with outdated inputs."""

import pytest
from planned_office import planned_office
from sample_services import ADMIN

from croncord.errors import Conflict


@pytest.fixture
async def office():
    async with planned_office() as office:
        await office.job("extract")
        await office.job("load", after=[{"job": "extract"}], overlap="allow")
        await office.job("check", after=[{"job": "load"}])
        await office.job("publish", after=[{"job": "check"}], after_mode="all")
        yield office


async def rerun(office, run_id):
    await office.wait(1)
    run = await office.services.reruns.rerun(ADMIN, run_id)
    await office.schedule()
    return run.id


async def test_a_superseded_step_that_finishes_last_starts_nothing(office):
    first = await office.start("extract")
    await office.end("extract")
    await rerun(office, first)
    await office.end("extract")
    _outdated, current = office.running("load")
    await office.finish(current.id, node=current.node)
    await office.schedule()
    await office.end_all()
    (check,), (publish,) = office.runs("check"), office.runs("publish")
    assert (check.upstream, publish.joined) == (current.id, (check.id,))
    assert await office.outcome(first) == ("succeeded", "4 of 4 steps succeeded")


@pytest.mark.parametrize("name", ["extract", "load", "publish"])
async def test_a_step_cannot_be_rerun_while_it_or_an_earlier_step_is_being_repeated(office, name):
    first = await office.start("extract")
    await office.end_all()
    await rerun(office, first)
    with pytest.raises(Conflict, match="repeated"):
        await rerun(office, office.runs(name)[0].id)
    assert len(office.state.open_runs) == 1


async def test_a_run_with_outdated_inputs_cannot_be_repeated(office):
    first = await office.start("extract")
    await office.end("extract")
    failed = await office.end("load", "failed")
    await rerun(office, first)
    await office.end_all()
    for repeat in (office.services.reruns.rerun, office.services.reruns.resume):
        with pytest.raises(Conflict, match="an earlier step has been repeated"):
            await repeat(ADMIN, failed.id)


async def test_a_repeated_resume_request_gets_its_first_answer_after_an_upstream_rerun(office):
    first = await office.start("extract")
    await office.end("extract")
    failed = await office.end("load", "failed")
    resumed = await office.services.reruns.resume(ADMIN, failed.id)
    await rerun(office, first)
    assert (await office.services.reruns.resume(ADMIN, failed.id)).id == resumed.id


async def test_queued_runs_of_one_workflow_run_start_in_the_order_of_their_creation(office):
    await office.job("report", after=[{"job": "extract"}])
    first = await office.start("extract")
    for _ in range(6):
        await office.end("extract")
        await rerun(office, first)
    ended = [run.id for run in await office.end_all() if run.job == "report"]
    assert ended == [run.id for run in office.runs("report")]
