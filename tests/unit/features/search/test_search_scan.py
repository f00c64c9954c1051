"""A log search over many runs lists the active runs once and misses none."""

from datetime import timedelta

import msgspec
import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.retention import Cutoff
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import LogInfo
from croncord.features.search import service as search
from croncord.features.search.operations import SearchQuery
from croncord.service import Caller
from tests.support.backend.many_jobs import row
from tests.support.backend.services import VIEWER
from tests.support.waiting import eventually

TEAM = Caller("user:tim", "viewer", "127.0.0.1", grants=(Grant(role="viewer", tags=("team",)),))


async def add_silent_runs(backend, *, finished, queued):
    """Add runs without logs that are newer than all others."""
    await backend.job("silent")
    state = backend.replica.state
    job, now = state.job_named("silent"), backend.clock.now() + timedelta(hours=1)
    times = [now + timedelta(seconds=n) for n in range(finished)]
    backend.run_history.put([row(job, at, RunState.SUCCEEDED, None) for at in times])
    await backend.run_history.flush()
    for n in range(queued):
        run = row(job, now + timedelta(seconds=n + 0.5), RunState.PENDING, None)
        state.put_run(msgspec.structs.replace(run, claimed_at=None, finished_at=None))


async def page(backend, caller=VIEWER, **options):
    found = backend.search.search(caller, SearchQuery(q="needle", **options))
    *hits, summary = [it async for it in found]
    return [hit.run for hit in hits], summary.next_cursor


@pytest.mark.parametrize(("replica", "missing"), [("n1", 0), ("n2", 1)])
async def test_a_log_that_has_not_begun_is_missing_only_if_its_member_does_not_respond(
    backend, replica, missing
):
    await backend.job()
    run = backend.replica.state.open_runs[(await backend.run()).id]
    claimed = {"state": RunState.RUNNING, "claimed_at": backend.clock.now()}
    backend.replica.state.put_run(
        msgspec.structs.replace(run, node="n1", replicas=(replica,), **claimed)
    )
    (summary,) = [it async for it in backend.search.search(VIEWER, SearchQuery(q="needle"))]
    assert summary.runs_not_searched == missing


@pytest.mark.parametrize(
    ("state", "replica", "days_ago", "missing"),
    [
        (RunState.SUCCEEDED, "n1", 2, 0),
        (RunState.SUCCEEDED, "n1", 1, 1),
        (RunState.SUCCEEDED, "n2", 2, 1),
        (RunState.FAILED, "n1", 2, 1),
    ],
)
async def test_the_log_of_a_replayed_expired_run_is_not_missing(
    backend, state, replica, days_ago, missing
):
    await backend.job("backup")
    job, now = backend.replica.state.job_named("backup"), backend.clock.now()
    backend.run_history.cutoffs.advance(job.id, [state], Cutoff(now - timedelta(1), "runs", 2))
    run = row(job, now - timedelta(days_ago), state, None)
    backend.run_history.put(
        [msgspec.structs.replace(run, replicas=(replica,), log=LogInfo(bytes=10))]
    )
    (summary,) = [it async for it in backend.search.search(VIEWER, SearchQuery(q="needle"))]
    assert summary.runs_not_searched == missing


async def test_active_runs_are_listed_once(backend, monkeypatch):
    await backend.job()
    oldest = await backend.ran("backup", b"needle\n")
    await add_silent_runs(backend, finished=500, queued=1000)
    open_runs, listings = backend.replica.state.open_runs, []
    values = type(open_runs).values
    monkeypatch.setattr(
        type(open_runs), "values", lambda it: listings.append(it is open_runs) or values(it)
    )
    assert await page(backend) == ([oldest], None)
    assert sum(listings) == 1


async def test_cursor_continues_through_runs_without_logs(backend, monkeypatch):
    await backend.job()
    oldest = await backend.ran("backup", b"needle\n")
    await add_silent_runs(backend, finished=150, queued=250)
    monkeypatch.setattr(search, "PAGE_SECONDS", -1)
    pages = [await page(backend)]
    while pages[-1][1] and len(pages) < 10:
        pages.append(await page(backend, cursor=pages[-1][1]))
    assert [run for hits, _ in pages for run in hits] == [oldest]
    assert (len(pages), pages[-1][1]) == (6, None)


async def test_run_that_finishes_during_the_search_is_found_once(backend, monkeypatch):
    await backend.job()
    running = (await backend.run()).id
    await backend.launch(running)
    await backend.write(running, b"needle\n")
    await backend.job("newest")
    started = backend.replica.state.open_runs[running].nominal_time
    await eventually(lambda: backend.clock.now() > started, "a later millisecond")
    newest = await backend.ran("newest", b"needle\n")
    monkeypatch.setattr(search, "ROWS_AT_ONCE", 1)
    found = backend.search.search(VIEWER, SearchQuery(q="needle"))
    assert (await anext(found)).run == newest
    await backend.finish(running)
    assert [getattr(it, "run", None) async for it in found] == [running, None]


async def test_limited_viewer_finds_only_runs_of_own_jobs(backend):
    await backend.job("ours", tags=["team"])
    await backend.job("theirs")
    ours = await backend.ran("ours", b"needle\n")
    await backend.ran("theirs", b"needle\n")
    running = (await backend.run("theirs")).id
    await backend.launch(running)
    await backend.write(running, b"needle\n")
    await add_silent_runs(backend, finished=250, queued=0)
    assert await page(backend, TEAM) == ([ours], None)
    assert await page(backend, TEAM, job="theirs") == ([], None)
