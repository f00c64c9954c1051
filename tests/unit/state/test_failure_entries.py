"""Failed and dropped runs open one entry for each piece of work, and none is lost in a merge."""

import pytest

from croncord.operations import failures as ops
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN

ITEMS = {"items": ["a", "b"]}


@pytest.fixture
async def backend():
    async with planner_backend() as it:
        yield it


async def failures(backend):
    return (await backend.services.failures.list(ADMIN, ops.FailuresQuery())).items


async def end(backend, group, item, state):
    run = next(it for it in backend.running() if (it.flow_id, it.item) == (group, item))
    await backend.clock.advance(1)
    await backend.finish(run.id, state, attempt=run.attempt, node=run.node)
    await backend.schedule()
    return run


async def test_a_failed_group_does_not_reopen_work_that_has_succeeded_since(backend):
    await backend.job("load", for_each=ITEMS, overlap="allow")
    first = await backend.start("load")
    await end(backend, first, "a", "failed")
    second = await backend.start("load")
    await end(backend, second, "a", "succeeded")
    await end(backend, second, "b", "succeeded")
    await end(backend, first, "b", "succeeded")
    assert await failures(backend) == []


@pytest.mark.parametrize("is_continued", [False, True])
async def test_a_group_does_not_close_an_item_that_failed_after_its_own(backend, is_continued):
    await backend.job("load", for_each=ITEMS, overlap="allow")
    first = await backend.start("load", business_date="2026-11-17")
    await end(backend, first, "a", "succeeded")
    second = await backend.start("load", business_date="2026-11-17")
    await end(backend, second, "b", "succeeded")
    failed = await end(backend, second, "a", "failed")
    if is_continued:
        await backend.services.reruns.resume(ADMIN, (await end(backend, first, "b", "failed")).id)
        await backend.schedule()
    await end(backend, first, "b", "succeeded")
    assert [it.run for it in await failures(backend)] == [failed.id]


async def test_the_entry_moves_on_to_a_dropped_run_of_a_later_date(backend):
    mode = {"name": "MODE", "default": "changes", "by_schedule": {"1 12 * * *": "full"}}
    await backend.job("load", schedule=["1 12 * * *", "0 0 1 1 *"], parameters=[mode])
    await backend.wait(60)
    await backend.end("load", "failed")
    await backend.wait(86400 - 30)
    await backend.start("load")
    await backend.wait(30)
    await backend.wait(30)
    found = [(it.state, it.business_date) for it in await failures(backend)]
    assert found == [("skipped", "2026-11-25")]
