"""A step whose inputs have changed runs again, or its workflow run says that it is outdated."""

import pytest

from croncord.domain.runs.record import Messages
from croncord.operations import failures as ops
from croncord.service.runs.failure_actions import FailureActions
from croncord.state.workflows.upstream_runs import upstream_ids
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN

DONE = ("succeeded", "3 of 3 steps succeeded")
OUTDATED = (
    "succeeded",
    "2 of 3 steps succeeded; warning: merge is outdated, because an earlier step has newer results",
)


@pytest.fixture(params=["any", "all"])
async def backend(request):
    async with planner_backend() as opened:
        await opened.job("export", for_each=[*"abc"], rollout={"max_failures": 1})
        await opened.job("merge", after=["export"], after_mode=request.param)
        await opened.job("publish", after=["merge"])
        yield opened


async def export(backend, run):
    await backend.finish(run.id, node=run.node, messages=Messages(outputs={"item": run.item}))
    await backend.wait(1)


async def begin(backend, *, is_lost=False, **fields):
    """Run the workflow without item b, and return that item's run."""
    await backend.start("export", **fields)
    runs = {run.item: run for run in backend.running()}
    b = runs.pop("b")
    await (backend.lose(b.id) if is_lost else backend.finish(b.id, "failed", node=b.node))
    for run in runs.values():
        await export(backend, run)
    await backend.end_all()
    return b


def merged(backend):
    """Return the items that each run of `merge` got."""
    items = {run.id: run.messages.outputs.get("item", "") for run in backend.runs("export")}
    return ["".join(sorted(map(items.get, upstream_ids(it)))) for it in backend.runs("merge")]


@pytest.mark.parametrize("how", ["resume", "rerun", "failure rerun"])
async def test_later_steps_run_again_with_all_items(backend, how):
    b = await begin(backend)
    if how == "failure rerun":
        change = ops.FailureRerun(body=ops.FailureRerunBody(run=b.id))
        await backend.services.get(FailureActions).rerun(ADMIN, change)
    else:
        await getattr(backend.services.reruns, how)(ADMIN, b.id)
    await backend.wait(1)
    await export(backend, backend.running("export")[0])
    assert [run.job for run in await backend.end_all()] == ["merge", "publish"]
    assert (merged(backend), await backend.outcome(b.id)) == (["ac", "abc"], DONE)


@pytest.mark.parametrize("is_lost", [False, True])
async def test_a_step_that_does_not_run_again_is_outdated_until_its_rerun(backend, is_lost):
    b = await begin(backend, is_lost=is_lost)
    if not is_lost:
        await backend.services.reruns.resume(ADMIN, b.id, fire_dependents=False)
        await backend.wait(1)
    await export(backend, b if is_lost else backend.running("export")[0])
    assert (await backend.end_all(), await backend.outcome(b.id)) == ([], OUTDATED)
    await backend.services.reruns.rerun(ADMIN, backend.runs("merge")[0].id)
    await backend.wait(1)
    await backend.end_all()
    assert (merged(backend), await backend.outcome(b.id)) == (["ac", "abc"], DONE)


async def test_a_late_result_before_the_end_of_the_group_outdates_nothing(backend):
    first = await backend.start("export")
    runs = backend.running()
    await backend.lose(runs[0].id)
    for run in runs:
        await export(backend, run)
    await backend.end_all()
    assert (merged(backend), await backend.outcome(first)) == (["abc"], DONE)


async def test_a_group_that_was_started_without_dependents_continues_without_them(backend):
    b = await begin(backend, fire_dependents=False)
    await backend.services.reruns.resume(ADMIN, b.id)
    await backend.wait(1)
    assert [run.job for run in await backend.end_all()] == ["export"]
