"""A log search over many runs lists the active runs once and misses none."""

from datetime import timedelta

import msgspec
from many_jobs import row
from sample_services import VIEWER
from waiting import eventually

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import RunState
from croncord.features.search import service as search
from croncord.features.search.operations import SearchQuery
from croncord.service import Caller

TEAM = Caller("user:tim", "viewer", "127.0.0.1", grants=(Grant(role="viewer", tags=("team",)),))


async def add_silent_runs(office, *, finished, queued):
    """Add runs without logs that are newer than all others."""
    await office.job("silent")
    state = office.replica.state
    job, now = state.job_named("silent"), office.clock.now() + timedelta(hours=1)
    times = [now + timedelta(seconds=n) for n in range(finished)]
    office.ledger.put([row(job, at, RunState.SUCCEEDED, None) for at in times])
    await office.ledger.flush()
    for n in range(queued):
        run = row(job, now + timedelta(seconds=n + 0.5), RunState.PENDING, None)
        state.put_run(msgspec.structs.replace(run, claimed_at=None, finished_at=None))


async def page(office, caller=VIEWER, **options):
    found = office.search.search(caller, SearchQuery(q="needle", **options))
    *hits, summary = [it async for it in found]
    return [hit.run for hit in hits], summary.next_cursor


async def test_active_runs_are_listed_once(office, monkeypatch):
    await office.job()
    oldest = await office.ran("backup", b"needle\n")
    await add_silent_runs(office, finished=500, queued=1000)
    open_runs, listings = office.replica.state.open_runs, []
    values = type(open_runs).values
    monkeypatch.setattr(
        type(open_runs), "values", lambda it: listings.append(it is open_runs) or values(it)
    )
    assert await page(office) == ([oldest], None)
    assert sum(listings) == 1


async def test_cursor_continues_through_runs_without_logs(office, monkeypatch):
    await office.job()
    oldest = await office.ran("backup", b"needle\n")
    await add_silent_runs(office, finished=150, queued=250)
    monkeypatch.setattr(search, "PAGE_SECONDS", -1)
    pages = [await page(office)]
    while pages[-1][1] and len(pages) < 10:
        pages.append(await page(office, cursor=pages[-1][1]))
    assert [run for hits, _ in pages for run in hits] == [oldest]
    assert (len(pages), pages[-1][1]) == (6, None)


async def test_run_that_finishes_during_the_search_is_found_once(office, monkeypatch):
    await office.job()
    running = (await office.run()).id
    await office.launch(running)
    await office.write(running, b"needle\n")
    await office.job("newest")
    started = office.replica.state.open_runs[running].nominal_time
    await eventually(lambda: office.clock.now() > started, "a later millisecond")
    newest = await office.ran("newest", b"needle\n")
    monkeypatch.setattr(search, "ROWS_AT_ONCE", 1)
    found = office.search.search(VIEWER, SearchQuery(q="needle"))
    assert (await anext(found)).run == newest
    await office.finish(running)
    assert [getattr(it, "run", None) async for it in found] == [running, None]


async def test_limited_viewer_finds_only_runs_of_own_jobs(office):
    await office.job("ours", tags=["team"])
    await office.job("theirs")
    ours = await office.ran("ours", b"needle\n")
    await office.ran("theirs", b"needle\n")
    running = (await office.run("theirs")).id
    await office.launch(running)
    await office.write(running, b"needle\n")
    await add_silent_runs(office, finished=250, queued=0)
    assert await page(office, TEAM) == ([ours], None)
    assert await page(office, TEAM, job="theirs") == ([], None)
