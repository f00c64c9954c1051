"""Incremental search for the IDs of the run records that match a filter, newest first.

A query walks the indexes of all filters together, moving the highest cursor to the others'
position, so the cost is that of the rarest value (a leapfrog join, Veldhuizen 2014).

The records of a set of jobs can be found by scanning the records of all jobs, which is cheap if the
set has many of them, or by merging one cursor per job, which costs a lookup per job. Which is
cheaper depends on the data, so the two alternate until one has filled the page.
"""

import heapq
from collections.abc import Iterator
from itertools import cycle, islice
from typing import Final

import msgspec

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.logs.history.counts import ROWS
from croncord.logs.history.keys import (
    NOT_SKIPPED,
    PAIR,
    SKIPPING,
    index_prefix,
    job_id_of,
    wanted_prefixes,
)
from croncord.logs.output.blocks import DamagedError
from croncord.logs.store import Reading
from croncord.protocol.ports import RunFilter

STEPS_MAX: Final = 50_000
"""Step limit for an index intersection, about a tenth of a second."""
STEPS_AT_ONCE: Final = 250
"""Steps in one read transaction, about a millisecond."""
MERGE_SHARE: Final = 8
"""Steps of the merge for each step of a scan that finds too little."""

Step = tuple[bytes, bool]
"""A run id above which no further record matches, and whether its own record matches."""

_SKIPPED = index_prefix(RunState.SKIPPED)
_IDLE = index_prefix(Reason.NOTHING_TO_DO)


class Query:
    """The search for one page. It holds no cursor, so it can continue in a later transaction."""

    def __init__(self, where: RunFilter, low: bytes, high: bytes, limit: int) -> None:
        """Search from `high` (exclusive) down to `low`; `limit` is the expected page size."""
        self._low = low
        self._high = high
        self._reading: Reading
        self._steps: Iterator[Step]
        if where.job_ids is None or where.job_id in where.job_ids:
            self._steps = self._matching(where, high, STEPS_MAX)
        elif where.job_id or not where.job_ids:
            self._steps = iter(())
        else:
            self._steps = self._of_jobs(where, where.job_ids, limit)
        self.is_done = False

    def advance(self, reading: Reading) -> Iterator[bytes]:
        """Take `STEPS_AT_ONCE` more steps, and yield the ids that they find."""
        self._reading = reading
        taken = 0
        for run_id, is_match in islice(self._steps, STEPS_AT_ONCE):
            taken += 1
            if is_match:
                yield run_id
        self.is_done = taken < STEPS_AT_ONCE

    def _of_jobs(self, where: RunFilter, job_ids: frozenset[str], limit: int) -> Iterator[Step]:
        """Alternate between scan and merge. Both find the same ids, so each id is reported once."""
        scan = self._scan(where, job_ids)
        merge = self._merge(where, job_ids)
        # The scan wins if it fills the page in fewer steps than the merge needs to start.
        credit = len(job_ids)
        credit_per_match = MERGE_SHARE * len(job_ids) // max(limit, 1)
        last = self._high
        while True:
            is_scanning = credit >= MERGE_SHARE
            step = next(scan if is_scanning else merge, None)
            if step is None:
                return
            run_id, is_match = step
            is_new = is_match and run_id < last
            if is_new:
                last = run_id
            credit += is_new * credit_per_match - MERGE_SHARE if is_scanning else 1
            yield last, is_new

    def _scan(self, where: RunFilter, job_ids: frozenset[str]) -> Iterator[Step]:
        """Scan the matching records of all jobs."""
        for run_id, is_match in self._matching(where, self._high, None):
            yield run_id, is_match and self._may_be_of(job_ids, run_id)

    def _may_be_of(self, job_ids: frozenset[str], run_id: bytes) -> bool:
        value = self._reading.get(ROWS, run_id)
        try:
            return value is not None and job_id_of(value) in job_ids
        except DamagedError:
            return False

    def _merge(self, where: RunFilter, job_ids: frozenset[str]) -> Iterator[Step]:
        """Merge one cursor per job. A job costs one lookup until the page reaches its newest record."""
        table, state = (PAIR, index_prefix(where.state)) if where.state else ("job_id", b"")
        ahead: list[tuple[int, str, Step, Iterator[Step] | None]] = []

        def push(job_id: str, step: Step, rest: Iterator[Step] | None) -> None:
            heapq.heappush(ahead, (-int(step[0], 32), job_id, step, rest))

        for job_id in job_ids:
            if newest := self._below(table, index_prefix(job_id) + state, self._high):
                push(job_id, (newest, False), None)
            yield self._high, False
        while ahead:
            _, job_id, step, rest = heapq.heappop(ahead)
            yield step
            if rest is None:
                of_job = msgspec.structs.replace(where, job_id=job_id)
                rest = self._matching(of_job, self._high, STEPS_MAX)
            if following := next(rest, None):
                push(job_id, following, rest)

    def _matching(self, where: RunFilter, high: bytes, steps_max: int | None) -> Iterator[Step]:
        """Find the records that match all of a filter except `job_ids`."""
        if where.state == RunState.SKIPPED and not where.skipped:
            return iter(())
        steps: Iterator[Step] = islice(self._intersection(where, high), steps_max)
        if not where.idle:
            steps = ((it, is_match and not self._is_idle(it)) for it, is_match in steps)
        return self._around_skips(where, steps, steps_max) if _hides_skips(where) else steps

    def _is_idle(self, run_id: bytes) -> bool:
        return self._reading.get("reason", _IDLE + run_id) is not None

    def _around_skips(
        self, where: RunFilter, steps: Iterator[Step], steps_max: int | None
    ) -> Iterator[Step]:
        """Follow `steps` to the first skipped run, then indexes that have no hidden skipped runs."""
        for run_id, is_match in steps:
            if is_match and self._reading.get("state", _SKIPPED + run_id) is not None:
                parts = _split(where)
                each = (self._matching(part, run_id + b"\0", steps_max) for part in parts)
                yield from heapq.merge(*each, reverse=True)
                return
            yield run_id, is_match

    def _intersection(self, where: RunFilter, high: bytes) -> Iterator[Step]:
        """Find the ids that are in all of a filter's indexes, with one step per lookup."""
        indexes = wanted_prefixes(where) or [(ROWS, b"")]
        state = 0
        for table, prefix in cycle(indexes):
            found = self._below(table, prefix, high)
            if found is None:
                return
            state = state + 1 if high == found + b"\0" else 1
            if state == len(indexes):
                high = found
                state = 0
            else:
                high = found + b"\0"
            yield found, not state

    def _below(self, table: str, prefix: bytes, high: bytes) -> bytes | None:
        """Return the newest ID below `high` in one index, if it is within the query's range."""
        item = self._reading.below(table, prefix + high)
        if item is None or not item[0].startswith(prefix):
            return None
        found = item[0][len(prefix) :]
        return found if found >= self._low else None


def _hides_skips(where: RunFilter) -> bool:
    if where.state:
        return where.state == RunState.SKIPPED and not where.paused and not where.reason
    return not (where.skipped and where.paused)


def _split(where: RunFilter) -> list[RunFilter]:
    """Split a filter that hides skipped runs into narrower ones that match the same records."""
    if where.state:
        return [msgspec.structs.replace(where, reason=reason) for reason in SKIPPING]
    states = (*NOT_SKIPPED, RunState.SKIPPED) if where.skipped else NOT_SKIPPED
    return [msgspec.structs.replace(where, state=state) for state in states]
