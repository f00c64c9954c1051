"""Failed and dropped runs open one entry for each piece of work, and none is lost in a merge."""

from datetime import timedelta

import pytest

from croncord.features.backfills.operations import BackfillQuery
from croncord.features.backfills.service import BackfillService
from croncord.operations import failures as ops
from croncord.state.runs.claims import Claim
from croncord.state.runs.reconnecting import ReconnectRuns
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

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


@pytest.mark.parametrize("fails_first", [False, True])
async def test_other_work_does_not_repair_a_backfill_with_any_success(backend, fails_first):
    await backend.job("load", schedule="0 3 * * *", recovery="any_success")
    backfills = backend.services.get(BackfillService)
    await backfills.start(ADMIN, "load", since=NOON - timedelta(days=1), until=NOON)
    await backend.schedule()
    await backend.end("load", "failed")
    await backend.start("load", business_date="2026-11-17")
    if fails_first:
        await backend.services.reruns.resume(ADMIN, (await backend.end("load", "failed")).id)
        await backend.schedule()
    await backend.end("load")
    assert await failures(backend) == []
    listed = await backfills.list_active(ADMIN, BackfillQuery(job="load"))
    assert [it.state for it in listed.finished] == ["failed"]


@pytest.mark.parametrize("has_succeeded", [False, True])
async def test_a_reconnect_does_not_bring_back_a_loss_that_is_over(backend, has_succeeded):
    await backend.job("load", overlap="allow")
    first, second = await backend.start("load"), await backend.start("load")
    nodes = {it.id: it.node for it in backend.running()}

    async def reconnect(run_id):
        claims = (Claim(run_id=run_id, attempt=1),)
        await backend.do(ReconnectRuns(at=backend.clock.now(), node=nodes[run_id], claims=claims))

    await backend.lose(first)
    await backend.lose(second)
    await (backend.finish(first, node=nodes[first]) if has_succeeded else reconnect(first))
    await reconnect(second)
    assert await failures(backend) == []


async def test_a_step_is_owed_after_the_late_success_of_a_rerun(backend):
    await backend.job("load")
    await backend.job("report", schedule="@manual", after=[{"job": "load"}])
    first = await backend.start("load")
    await backend.end_all()
    await backend.wait(1)
    await backend.services.reruns.rerun(ADMIN, first)
    await backend.schedule()
    (rerun,) = backend.running()
    await backend.lose(rerun.id)
    await backend.finish(rerun.id, node=rerun.node)
    assert [(it.job, it.state) for it in await failures(backend)] == [("report", "skipped")]


async def test_a_tolerated_failure_does_not_close_its_item(backend):
    rollout = {"max_failures": 1}
    await backend.job("load", for_each=ITEMS, rollout=rollout)
    for options in ({}, {"business_date": "2026-11-24"}):
        group = await backend.start("load", **options)
        await end(backend, group, "a", "failed")
        await end(backend, group, "b", "succeeded")
    assert len(await failures(backend)) == 2


async def test_a_reconnect_leaves_an_older_run_that_failed_after_the_loss(backend):
    await backend.job("load", overlap="allow")
    older, newer = await backend.start("load"), await backend.start("load")
    nodes = {it.id: it.node for it in backend.running()}
    await backend.lose(newer)
    await backend.finish(older, "failed", node=nodes[older])
    claims = (Claim(run_id=newer, attempt=1),)
    await backend.do(ReconnectRuns(at=backend.clock.now(), node=nodes[newer], claims=claims))
    assert [it.run for it in await failures(backend)] == [older]


@pytest.mark.parametrize("is_rerun_successful", [False, True])
async def test_a_reconnect_brings_back_only_a_failure_that_is_still_owed(
    backend, is_rerun_successful
):
    await backend.job("load", overlap="allow")
    first = await backend.start("load")
    await backend.end("load", "failed")
    await backend.services.reruns.rerun(ADMIN, first)
    await backend.wait(1)
    (rerun,) = backend.running()
    newer = backend.state.open_runs[await backend.start("load")]
    await backend.lose(newer.id)
    await backend.finish(
        rerun.id, "succeeded" if is_rerun_successful else "failed", node=rerun.node
    )
    claims = (Claim(run_id=newer.id, attempt=1),)
    await backend.do(ReconnectRuns(at=backend.clock.now(), node=newer.node, claims=claims))
    assert [it.run for it in await failures(backend)] == ([] if is_rerun_successful else [rerun.id])


async def test_a_dropped_run_does_not_hide_an_older_run_that_fails_later(backend):
    mode = {"name": "MODE", "default": "changes", "by_schedule": {"1,2 12 * * *": "full"}}
    await backend.job("load", schedule=["1,2 12 * * *", "0 0 1 1 *"], parameters=[mode])
    for _ in range(5):
        await backend.wait(30)
    assert [it.state for it in await failures(backend)] == ["skipped"]
    await backend.end("load", "failed")
    assert [(it.state, it.count) for it in await failures(backend)] == [("failed", 2)]
    (entry,) = backend.state.failures.values()
    assert entry.last_due == entry.run.nominal_time
