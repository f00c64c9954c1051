"""Pages of the run history, with the active runs of the replicated state merged in."""

import sys
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Sequence
from datetime import datetime, timedelta
from typing import Final

import msgspec

from croncord.domain.runs.lifecycle import OPEN_STATES
from croncord.domain.runs.record import Run
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_job_id, visible_job_ids
from croncord.service.cache import Cache, size_of
from croncord.service.lookup import open_runs_of
from croncord.state.state import ClusterState

SAME_TIME_MAX: Final = 100_000
_KEPT_RECORDS_MAX: Final = 250


async def run_page(
    state: ClusterState,
    run_history: RunHistory,
    where: RunFilter,
    *,
    limit: int,
    before: str,
    cache: Cache | None = None,
) -> list[Run]:
    """Return at most `limit` active and finished runs with ids below `before`, newest first.

    `cache` keeps the records of a first page until the history changes.
    """
    active = state.runs_of_job(where.job_id) if where.job_id else open_runs_of(state, where.job_ids)
    in_state = [run for run in active if run.state == where.state] if where.state else active
    found = {
        run.id: run for run in in_state if (not before or run.id < before) and _matches(run, where)
    }
    if where.state not in OPEN_STATES:
        # A lost run that reconnects is active again, while its record still says `lost`.
        again = sum(run.reconnected is not None for run in active)
        if cache is None or before:
            rows = await run_history.paced_page(where, limit=limit + again, before=before)
        else:
            rows = await _first_page(cache, run_history, where, limit + again)
        found |= {run.id: run for run in rows if run.id not in state.open_runs}
    return [found[run_id] for run_id in sorted(found, reverse=True)[:limit]]


async def _first_page(
    cache: Cache, run_history: RunHistory, where: RunFilter, limit: int
) -> list[Run]:
    # A period such as "the last hour" moves, so it replaces its entry instead of adding one.
    key = ("run records", msgspec.structs.replace(where, since=None, until=None), limit)
    stamp = (_revision(run_history, where), where.since, where.until)
    rows: list[Run] | None = cache.find(key, stamp)
    if rows is None:
        rows = await run_history.paced_page(where, limit=limit)
        if len(rows) <= _KEPT_RECORDS_MAX or limit >= SAME_TIME_MAX:  # a whole run group
            cache.put(key, stamp, rows, size_of(rows) + sys.getsizeof(where.job_ids))
    return rows


def _revision(run_history: RunHistory, where: RunFilter) -> int:
    """Return a number that changes with the records of the filter's jobs."""
    if where.job_id or where.job_ids is None:
        return run_history.revision(where.job_id)
    return max(map(run_history.revision, where.job_ids), default=0)


def list_order(run: Run) -> tuple[datetime, datetime, str]:
    """Return the sort key of run lists: by nominal time, then in the order of creation."""
    return run.nominal_time, run.decided_at, run.id


async def page_in_event_order(
    read: Callable[..., Awaitable[Sequence[Run]]], limit: int, last: Run | None
) -> Sequence[Run]:
    """Return the runs that follow `last` in descending `list_order`.

    `read(limit, before, since=, until=)` returns runs by descending id, which within one nominal time is
    arbitrary. So all runs of the nominal times at the page's ends are read.
    """

    async def at_time_of(run: Run) -> Sequence[Run]:
        until = run.nominal_time + timedelta(milliseconds=1)
        return await read(SAME_TIME_MAX, "", since=run.nominal_time, until=until)

    if last is None:
        rows = []
        older = await read(limit, "")
    else:
        rows = [run for run in await at_time_of(last) if list_order(run) < list_order(last)]
        older = await read(limit, "", until=last.nominal_time)
    rows += older
    if len(older) == limit:
        rows += await at_time_of(older[-1])
    return sorted({run.id: run for run in rows}.values(), key=list_order, reverse=True)[:limit]


class RunScan:
    """Iterates over all runs that a caller may see, newest first, in batches.

    The active runs are listed once, so a batch costs the same however many are queued.
    """

    def __init__(
        self,
        state: ClusterState,
        run_history: RunHistory,
        caller: Caller,
        where: RunFilter,
        *,
        job: str,
        before: str,
    ) -> None:
        self._state = state
        self._run_history = run_history
        self._caller = caller
        job_ids = frozenset(job_ids_of(state, job)) if job else visible_job_ids(state, caller)
        self._where = within(where, job_ids)
        self._active = sorted(run.id for run in open_runs_of(state, self._where.job_ids))
        self.before = before
        """The next batch has ids below this one; empty at the start of the history."""

    async def next_batch(self, size: int) -> list[Run] | None:
        """Return the matching runs among the next `size`, possibly none; None at the end."""
        state = self._state
        active = self._active
        end = bisect_left(active, self.before) if self.before else len(active)
        page = await self._run_history.paced_page(self._where, limit=size, before=self.before)
        stored = {run.id: run for run in page}
        ids = sorted({*stored, *active[max(0, end - size) : end]}, reverse=True)[:size]
        if not ids:
            return None
        self.before = ids[-1]
        # A run that was active at the start may have finished since.
        runs = (
            state.open_runs.get(it) or stored.get(it) or self._run_history.get(it) for it in ids
        )
        wanted = (run for run in runs if run is not None and _matches(run, self._where))
        return [run for run in wanted if sees_job_id(state, self._caller, run.job_id)]


def within(where: RunFilter, job_ids: frozenset[str] | None) -> RunFilter:
    """Narrow a filter to these jobs; None stands for all jobs."""
    if job_ids is None or job_ids is where.job_ids:
        return where
    both = job_ids if where.job_ids is None else job_ids & where.job_ids
    return msgspec.structs.replace(where, job_ids=both)


def job_ids_of(state: ClusterState, ref: str) -> tuple[str, ...]:
    """Resolve a job ID or name to IDs. An unknown value may be a deleted job's ID."""
    job = state.job_named(ref)
    if ref in state.jobs or job is None:
        return state.deleted.get(ref, (ref,))
    return (job.id,)


def _matches(run: Run, where: RunFilter) -> bool:
    return (
        (not where.state or run.state == where.state)
        and (not where.job_id or run.job_id == where.job_id)
        and (not where.reason or run.reason == where.reason)
        and (not where.node or run.node == where.node)
        and (not where.trigger or run.trigger == where.trigger)
        and (where.job_ids is None or run.job_id in where.job_ids)
        and (where.since is None or run.nominal_time >= where.since)
        and (where.until is None or run.nominal_time < where.until)
    )
