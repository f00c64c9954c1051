"""The rows of the problem list, and their count, which the header of every page shows.

The header and the browser tab count the unacknowledged rows.
"""

import asyncio
from collections.abc import Sequence
from typing import Final, NamedTuple

from croncord.clock.pacing import paced
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees, visibility_key
from croncord.service.changed_keys import ChangedKeys
from croncord.service.problems.failure_index import CurrentFailure
from croncord.service.problems.grouping import Grouping, Outages, Placed, ProblemRow, place
from croncord.service.problems.kinds import OUTAGE_KINDS
from croncord.service.problems.problem import Problem

_JOB_BYTES: Final = 500
_CLUSTER: Final = ""
"""Stands for a job ID where the problems of the cluster are grouped."""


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
        first = self.open
        second = self.acknowledged
        if acknowledged:
            first, second = second, first
        return next((it for it in (*first, *second) if it.id == row_id), None)


class _Selection(NamedTuple):
    caller: Caller
    tags: tuple[str, ...]
    job_id: str


class _Reader:
    """The rows of the callers who see the same, and what has changed since they last asked."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self.grouping = Grouping()
        self.rows: Rows | None = None
        self.cluster_stamp: object = None
        self.with_acknowledgment: set[str] = set()
        """The subjects that have an acknowledged problem."""
        self.changed: set[str] = set()
        self.changed_failures = ChangedKeys()
        self.changed_problems = ChangedKeys()

    def put(self, subject: str, problems: Sequence[Problem], placed: Placed) -> None:
        self.grouping.put(subject, placed)
        self.with_acknowledgment.discard(subject)
        if any(it.acknowledgment for it in problems):
            self.with_acknowledgment.add(subject)
        self.changed.remove(subject)


class ProblemRows:
    """Reads this node's copy of the state, and groups only the jobs that have changed."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._problems = services.state_client.problem_index
        self._failures = services.failures.index
        self._history = services.run_history
        self._cache = services.cache

    async def count(self, caller: Caller) -> RowCount:
        return (await self.of(caller)).counted

    async def of(self, caller: Caller, tags: tuple[str, ...] = (), job_id: str = "") -> Rows:
        """Return the caller's rows. Tags exclude only jobs; a job excludes all that it is not in."""
        caller.require("viewer")
        await self._problems.refresh()
        await self._failures.refresh()
        of_cluster = self._problems.of_cluster(caller, tags)
        if job_id:
            of_cluster = [it for it in of_cluster if it.job_id == job_id or it.kind in OUTAGE_KINDS]
        wanted = _Selection(caller, tags, job_id)
        reader = self._reader(wanted, [it for it in of_cluster if it.kind in OUTAGE_KINDS])
        async with reader.lock:
            await self._regroup(reader, wanted, of_cluster)
            if reader.rows is None:
                reader.rows = await _rows(reader, is_of_job=bool(job_id))
            return reader.rows

    def _reader(self, wanted: _Selection, down: Sequence[Problem]) -> _Reader:
        """Start from nothing after a change that can move the failures of any job."""
        state = self._state_client.state
        caller, tags, job_id = wanted
        key = "problem rows", visibility_key(caller), caller.role, caller.scopes, tags, job_id
        outages = (down, state.nodes.digest, state.secrets.digest) if down else None
        definitions = self._failures.depends_on_other_jobs(caller) and state.definitions_stamp
        stamp = outages, definitions
        reader: _Reader = self._cache.find(key, stamp) or _Reader()
        # A larger value would not be cached, and then every page would group all failures.
        size = min(_JOB_BYTES * len(self._problems.stamps), self._cache.bytes_max // 5)
        self._cache.put(key, stamp, reader, size)
        return reader

    async def _regroup(
        self, reader: _Reader, wanted: _Selection, of_cluster: list[Problem]
    ) -> None:
        reader.changed.update(reader.changed_failures.since_last(self._failures.stamps))
        reader.changed.update(reader.changed_problems.since_last(self._problems.stamps))
        state = self._state_client.state
        down = [it for it in of_cluster if it.kind in OUTAGE_KINDS]
        # Some of the cluster's problems are about a job, whose target decides their row.
        stamp = of_cluster, down and state.definitions_stamp
        if stamp != reader.cluster_stamp:
            reader.cluster_stamp = stamp
            reader.changed.add(_CLUSTER)
        if not reader.changed:
            return
        reader.rows = None
        outages = Outages(state, self._history, down)
        async for subject in paced(sorted(reader.changed)):
            problems: Sequence[Problem] = ()
            failures: Sequence[CurrentFailure] = ()
            if subject == _CLUSTER:
                problems = of_cluster
            elif self._is_wanted(wanted, subject):
                problems = self._problems.of_job(subject)
                failures = await self._failures.of_job(wanted.caller, subject)
            reader.put(subject, problems, await place(outages, problems, failures))

    def _is_wanted(self, wanted: _Selection, job_id: str) -> bool:
        job = self._state_client.state.jobs.get(job_id)
        if job is None or wanted.job_id not in ("", job_id):
            return False
        return sees(wanted.caller, job) and {*wanted.tags} <= {*job.spec.tags}


async def _rows(reader: _Reader, *, is_of_job: bool) -> Rows:
    open_rows = await reader.grouping.rows(acknowledged=False)
    acknowledged = await reader.grouping.rows(acknowledged=True)
    if is_of_job:
        open_rows, acknowledged = _with_jobs(open_rows), _with_jobs(acknowledged)
    counted = RowCount(
        open=len(open_rows),
        acknowledged=len(acknowledged) if reader.with_acknowledgment else 0,
        is_bad=bool(open_rows) and open_rows[0].is_bad,
    )
    return Rows(open_rows, acknowledged, counted)


def _with_jobs(rows: Sequence[ProblemRow]) -> list[ProblemRow]:
    """Leave out the outages that do not affect the job."""
    return [it for it in rows if it.failures or any(p.job_id for p in it.problems)]
