"""Which run of an upstream job decides a date, also if the leader's run history has gaps."""

import asyncio
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from builders import NOON
from planned_office import planned_office
from sample_services import ADMIN

from croncord.errors import NotFound
from croncord.features.backfills.service import BackfillService
from croncord.features.waiting.history import ResultSearch
from croncord.logs.history.run_sync import RunHistorySync
from croncord.operations.runs import RunKill

HOUR = timedelta(hours=1)
WAIT = {"wait_for": [{"job": "load"}]}


@pytest.fixture
async def office():
    async with planned_office() as it:
        yield it


async def rerun(office, run):
    await office.wait(1)
    await office.services.reruns.rerun(ADMIN, run.id)
    await office.schedule()


async def backfill(office, name, tick):
    await office.wait(1)
    await office.services.get(BackfillService).start(ADMIN, name, since=tick, until=tick + HOUR / 2)
    await office.schedule()


async def test_a_resumed_every_node_step_replaces_its_skipped_run(office):
    await office.job("fetch")
    await office.job("load", after=[{"job": "fetch"}], target={"every_node": True})
    await office.job("report", **WAIT)
    await office.start("report")
    await office.start("fetch")
    await rerun(office, await office.end("fetch", "failed"))
    assert [it.job for it in await office.end_all()] == ["fetch", *["load"] * 3, "report"]


@pytest.mark.parametrize("cause", [{"paused": True}, {"calendars": ["freeze"]}])
async def test_a_rerun_on_all_nodes_replaces_a_skipped_run(office, cause):
    await office.put_calendar("freeze", {"dates": [str(NOON.date())]})
    await office.job("load", schedule="0 13 * * *", target={"every_node": True}, **cause)
    await office.job("report", **WAIT)
    await office.start("report")
    await office.wait(3599)
    await rerun(office, *office.runs("load"))
    assert [it.job for it in await office.end_all()] == [*["load"] * 3, "report"]


async def test_a_backfill_of_an_earlier_time_does_not_hide_a_failure_in_the_history(office):
    await office.job("load", schedule="0 3,4 * * *")
    await backfill(office, "load", NOON - 8 * HOUR)
    await office.end("load", "failed")
    await office.job("report", **WAIT)
    await backfill(office, "load", NOON - 9 * HOUR)
    await office.end("load")
    await office.start("report")
    assert office.runs("report")[0].is_waiting


@pytest.mark.parametrize("results", [("succeeded", "failed"), ("failed", "succeeded")])
async def test_a_delayed_run_is_newer_than_the_runs_before_its_time(office, results):
    await office.job("load", schedule="0 13 * * *")
    await office.job("report", **WAIT)
    await office.add_user("ada", "admin")
    await office.run("load", at=(NOON + 2 * HOUR).isoformat())
    for result in results:
        await office.wait(3600)
        await office.end("load", result)
    await office.start("report")
    assert office.runs("report")[0].is_waiting == (results[-1] == "failed")


@pytest.mark.parametrize(("limit", "hours"), [("06:00", 18), ("2h", 2)])
async def test_a_backfill_and_a_rerun_of_a_past_date_get_a_new_limit(office, limit, hours):
    await office.job("load")
    await office.job("report", schedule="0 4 1 * *", wait_until=limit, **WAIT)
    tick = NOON.replace(day=1, hour=4)
    await backfill(office, "report", tick)
    await office.wait(hours * 3600 - 2)
    assert office.runs("report")[0].is_waiting
    await office.wait(2)
    await rerun(office, *office.runs("report"))
    await office.wait(3600)
    await office.start("load", business_date=str(tick.date()))
    await office.end_all()
    assert [it.state for it in office.runs("report")] == ["missed", "succeeded"]


async def with_gap(office, *results, is_rerun=False):
    """Run `load` twice, and return a sync from the only member that has the second record."""
    await office.job("load")
    await office.start("load")
    first = await office.end("load", results[0])
    await (rerun(office, first) if is_rerun else office.start("load"))
    pages = [[], [office.ledger.get((await office.end("load", results[1])).id)]]
    await office.ledger.delete([pages[1][0].id])
    peers = SimpleNamespace(
        ledger_days=AsyncMock(return_value={f"{NOON:%Y%m%d}": (2, 0)}),
        ledger_parts=AsyncMock(side_effect=NotFound("no parts")),
        ledger_rows=AsyncMock(side_effect=reversed(pages)),
    )
    return RunHistorySync(
        office.ledger, peers, clock=office.clock, addresses=lambda: {"n2": ""}, oldest=lambda: NOON
    )


async def test_a_leader_fills_its_history_before_it_trusts_a_success(office):
    sync = await with_gap(office, "succeeded", "failed")
    await office.job("report", **WAIT)
    office.ledger.lacks_rows.set()
    await office.start("report")
    task = asyncio.create_task(sync.run())
    while office.ledger.sync_revision() is None and not task.done():
        await asyncio.sleep(0)
        await office.clock.advance(0.01)
        await ResultSearch(office.replica, office.clock, office.ledger).run_once()
    task.cancel()
    view = await office.services.runs.get(ADMIN, office.runs("report")[0].id)
    assert view.wait.conditions[0].status == "its last run failed"


@pytest.mark.parametrize("is_rerun", [False, True])
async def test_a_record_that_arrives_later_meets_the_condition(office, is_rerun):
    sync = await with_gap(office, "failed", "succeeded", is_rerun=is_rerun)
    await office.job("report", **WAIT)
    await office.start("report")
    search = ResultSearch(office.replica, office.clock, office.ledger)
    await search.run_once()
    assert office.runs("report")[0].is_waiting
    await sync.fill()
    await search.run_once()
    assert office.runs("report")[0].wait.end == "met"


async def test_canceling_a_delayed_run_before_its_time_keeps_a_success(office):
    await office.job("load")
    await office.job("report", **WAIT)
    await office.start("load")
    await office.end("load")
    delayed = await office.start("load", at=(NOON + HOUR).isoformat())
    await office.services.runs.kill(ADMIN, RunKill(run=delayed))
    await office.start("report")
    assert office.running("report")
