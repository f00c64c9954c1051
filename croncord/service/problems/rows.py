"""The rows of the problem list, and their count, which the header of every page shows."""

import asyncio
from collections.abc import Hashable, Sequence
from contextvars import Context
from typing import Final, NamedTuple

from croncord.domain.feature_level import Rule
from croncord.domain.runs.failure_cause import unknown_cause
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_all, visibility_key
from croncord.service.problems.grouping import ProblemRow, group_problems
from croncord.service.problems.index import Problems
from croncord.service.problems.kinds import OUTAGE_KINDS
from croncord.service.runs.failures import CurrentFailure
from croncord.state.failures.reading import failing_job_set
from croncord.state.state import ClusterState

MANY_FAILURES: Final = 2000
LAG_SECONDS: Final = 10
"""With `MANY_FAILURES`, the header's count may be this old."""
_FAILURE_BYTES: Final = 200
_PROBLEM_BYTES: Final = 600


class RowCount(NamedTuple):
    open: int = 0
    acknowledged: int = 0
    """Zero if all that is acknowledged is work that was given up and no longer counts as failing."""
    is_bad: bool = False


class Rows(NamedTuple):
    """Worst first. Requests share them, so nobody may change them."""

    open: Sequence[ProblemRow]
    acknowledged: Sequence[ProblemRow]
    counted: RowCount

    def find(self, row_id: str, *, acknowledged: bool) -> ProblemRow | None:
        """Prefer the row in that state, since a cause can have one in each."""
        first, second = self.open, self.acknowledged
        if acknowledged:
            first, second = second, first
        return next((it for it in (*first, *second) if it.id == row_id), None)


class _Grouped(NamedTuple):
    rows: Rows
    history_revision: object
    """None unless a cause is unknown. Its run record may still arrive."""


class ProblemRows:
    """Reads this node's copy of the state, and groups again only after a change."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._failures = services.failures
        self._history = services.run_history
        self._cache = services.cache

    async def count(self, caller: Caller) -> RowCount:
        if len(self._state_client.state.failures) <= MANY_FAILURES:
            return (await self.of(caller)).counted
        key = ("problem count", _reader(caller))
        period = self._state_client.clock.monotonic() // LAG_SECONDS
        found: RowCount | None = self._cache.find(key, period)
        if found is None:
            found = (await self.of(caller)).counted
            self._cache.put(key, period, found, 0)
        return found

    async def of(self, caller: Caller, tags: tuple[str, ...] = (), job_id: str = "") -> Rows:
        """Return the caller's rows. Tags exclude only jobs; a job excludes all that it is not in."""
        index = self._state_client.problem_index
        await index.refresh()
        state, found = self._state_client.state, index.visible(caller, tags)
        key = ("problem rows", _reader(caller), tags, job_id)
        stamp = (found, _stamp(state, caller, found))
        task: asyncio.Task[_Grouped] | None = self._cache.find(key, stamp)
        if task is None or (task.done() and self._is_outdated(task)):
            # Requests share the task, so it gets the context of none of them.
            task = asyncio.create_task(self._group(caller, found, tags, job_id), context=Context())
            problems = sum(map(len, found.values()))
            size = _FAILURE_BYTES * len(state.failures) + _PROBLEM_BYTES * problems
            self._cache.put(key, stamp, task, size)
        return (await asyncio.shield(task)).rows

    def _is_outdated(self, task: "asyncio.Task[_Grouped]") -> bool:
        if task.cancelled() or task.exception():
            return True
        revision = task.result().history_revision
        return revision is not None and revision != self._history.revision()

    async def _group(
        self, caller: Caller, found: Problems, tags: tuple[str, ...], job_id: str
    ) -> _Grouped:
        revision = self._history.revision()
        failures = await self._failures.current(caller, tags, job=job_id, stale=True)
        problems = [it for group in found.values() for it in group]
        if job_id:
            problems = [it for it in problems if it.job_id == job_id or it.kind in OUTAGE_KINDS]
        rows = await group_problems(self._state_client.state, self._history, problems, failures)
        if job_id:
            rows = [it for it in rows if it.failures or any(p.job_id for p in it.problems)]
        open_rows = [it for it in rows if not it.is_acknowledged]
        acknowledged = [it for it in rows if it.is_acknowledged]
        counted = RowCount(
            open=len(open_rows),
            acknowledged=len(acknowledged) if any(it.acknowledgment for it in problems) else 0,
            is_bad=any(it.is_bad for it in open_rows),
        )
        is_complete = not any(map(_lacks_record, failures))
        return _Grouped(Rows(open_rows, acknowledged, counted), None if is_complete else revision)


def _reader(caller: Caller) -> Hashable:
    """Keep the cache entries of callers apart, since each sees other problems."""
    return visibility_key(caller), caller.role, caller.scopes


def _stamp(state: ClusterState, caller: Caller, found: Problems) -> object:
    """Return a stamp of the failures, jobs and nodes that the rows depend on."""
    if not state.has(Rule.OPEN_FAILURES):
        return state.digest()
    # Other jobs decide what a limited caller may know of a cause, and which nodes a job needs.
    if not sees_all(caller) or any(it.kind in OUTAGE_KINDS for it in found):
        return state.failures.digest, state.definitions_stamp, state.nodes.digest
    late = [it.job_id for group in found if group.kind == "late" for it in found[group]]
    return state.failures.digest, [*map(state.jobs.get, (*failing_job_set(state), *late))]


def _lacks_record(failure: CurrentFailure) -> bool:
    cause = failure.cause
    return not cause.message and cause == unknown_cause(failure.job.id, failure.run.state)
