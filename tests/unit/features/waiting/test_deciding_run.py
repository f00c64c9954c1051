"""Which run of an upstream job decides a date, also if the leader's run history has gaps."""

import asyncio
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from croncord.features.backfills.service import BackfillService
from croncord.features.waiting.history import ResultSearch
from croncord.logs.history.run_sync import RunHistorySync
from croncord.operations.runs import RunKill
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

HOUR = timedelta(hours=1)
WAIT = {"wait_for": [{"job": "load"}]}


@pytest.fixture
async def backend():
    async with planner_backend() as it:
        yield it


async def rerun(backend, run):
    await backend.wait(1)
    await backend.services.reruns.rerun(ADMIN, run.id)
    await backend.schedule()


async def backfill(backend, name, tick):
    await backend.wait(1)
    await backend.services.get(BackfillService).start(
        ADMIN, name, since=tick, until=tick + HOUR / 2
    )
    await backend.schedule()


async def test_a_resumed_every_node_step_replaces_its_skipped_run(backend):
    await backend.job("fetch")
    await backend.job("load", after=[{"job": "fetch"}], target={"every_node": True})
    await backend.job("report", **WAIT)
    await backend.start("report")
    await backend.start("fetch")
    await rerun(backend, await backend.end("fetch", "failed"))
    assert [it.job for it in await backend.end_all()] == ["fetch", *["load"] * 3, "report"]


@pytest.mark.parametrize("cause", [{"paused": True}, {"calendars": ["freeze"]}])
async def test_a_rerun_on_all_nodes_replaces_a_skipped_run(backend, cause):
    await backend.put_calendar("freeze", {"dates": [str(NOON.date())]})
    await backend.job("load", schedule="0 13 * * *", target={"every_node": True}, **cause)
    await backend.job("report", **WAIT)
    await backend.start("report")
    await backend.wait(3599)
    await rerun(backend, *backend.runs("load"))
    assert [it.job for it in await backend.end_all()] == [*["load"] * 3, "report"]


async def test_a_backfill_of_an_earlier_time_does_not_hide_a_failure_in_the_history(backend):
    await backend.job("load", schedule="0 3,4 * * *")
    await backfill(backend, "load", NOON - 8 * HOUR)
    await backend.end("load", "failed")
    await backend.job("report", **WAIT)
    await backfill(backend, "load", NOON - 9 * HOUR)
    await backend.end("load")
    await backend.start("report")
    assert backend.runs("report")[0].is_waiting


@pytest.mark.parametrize("results", [("succeeded", "failed"), ("failed", "succeeded")])
async def test_a_delayed_run_is_newer_than_the_runs_before_its_time(backend, results):
    await backend.job("load", schedule="0 13 * * *")
    await backend.job("report", **WAIT)
    await backend.add_user("ada", "admin")
    await backend.run("load", at=(NOON + 2 * HOUR).isoformat())
    for result in results:
        await backend.wait(3600)
        await backend.end("load", result)
    await backend.start("report")
    assert backend.runs("report")[0].is_waiting == (results[-1] == "failed")


@pytest.mark.parametrize(("limit", "hours"), [("06:00", 18), ("2h", 2)])
async def test_a_backfill_and_a_rerun_of_a_past_date_get_a_new_limit(backend, limit, hours):
    await backend.job("load")
    await backend.job("report", schedule="0 4 1 * *", wait_until=limit, **WAIT)
    tick = NOON.replace(day=1, hour=4)
    await backfill(backend, "report", tick)
    await backend.wait(hours * 3600 - 2)
    assert backend.runs("report")[0].is_waiting
    await backend.wait(2)
    await rerun(backend, *backend.runs("report"))
    await backend.wait(3600)
    await backend.start("load", business_date=str(tick.date()))
    await backend.end_all()
    assert [it.state for it in backend.runs("report")] == ["missed", "succeeded"]


async def with_gap(backend, *results, is_rerun=False):
    """Run `load` twice, and return a sync from the only member that has the second record."""
    await backend.job("load")
    await backend.start("load")
    first = await backend.end("load", results[0])
    await (rerun(backend, first) if is_rerun else backend.start("load"))
    pages = [[], [backend.run_history.get((await backend.end("load", results[1])).id)]]
    await backend.run_history.flush()
    parts = await backend.run_history.parts(f"{NOON:%Y%m%d}")
    await backend.run_history.delete([pages[1][0].id])
    peers = SimpleNamespace(
        run_history_days=AsyncMock(return_value={f"{NOON:%Y%m%d}": (2, 0)}),
        run_history_parts=AsyncMock(return_value=parts),
        run_history_rows=AsyncMock(side_effect=reversed(pages)),
    )
    return RunHistorySync(
        backend.run_history,
        peers,
        clock=backend.clock,
        addresses=lambda: {"n2": ""},
        oldest=lambda: NOON,
    )


async def test_a_leader_fills_its_history_before_it_trusts_a_success(backend):
    sync = await with_gap(backend, "succeeded", "failed")
    await backend.job("report", **WAIT)
    backend.run_history.lacks_rows.set()
    await backend.start("report")
    task = asyncio.create_task(sync.run())
    while backend.run_history.sync_revision() is None and not task.done():
        await asyncio.sleep(0)
        await backend.clock.advance(0.01)
        await ResultSearch(backend.replica, backend.clock, backend.run_history).run_once()
    task.cancel()
    view = await backend.services.runs.get(ADMIN, backend.runs("report")[0].id)
    assert view.wait.conditions[0].status == "its last run failed"


@pytest.mark.parametrize("is_rerun", [False, True])
async def test_a_record_that_arrives_later_meets_the_condition(backend, is_rerun):
    sync = await with_gap(backend, "failed", "succeeded", is_rerun=is_rerun)
    await backend.job("report", **WAIT)
    await backend.start("report")
    search = ResultSearch(backend.replica, backend.clock, backend.run_history)
    await search.run_once()
    assert backend.runs("report")[0].is_waiting
    await sync.fill()
    await search.run_once()
    assert backend.runs("report")[0].wait.end == "met"


async def test_canceling_a_delayed_run_before_its_time_keeps_a_success(backend):
    await backend.job("load")
    await backend.job("report", **WAIT)
    await backend.start("load")
    await backend.end("load")
    delayed = await backend.start("load", at=(NOON + HOUR).isoformat())
    await backend.services.runs.kill(ADMIN, RunKill(run=delayed))
    await backend.start("report")
    assert backend.running("report")
