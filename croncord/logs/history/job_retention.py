"""Finds the run records that exceed a job's limits on runs and bytes.

A job keeps its newest runs as long as they fit both limits, and always the newest one. Of the older
runs it keeps those that are among its newest failures and still fit the byte limit. Records of runs
that never started have a limit of their own. The limits on runs never split a run group, which
could then not be continued.

The search starts from the job's counts and walks its index from the old end, so it visits only the
excess records and the retained failures.
"""

import heapq
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from croncord.domain.retention import RetentionLimits, stored_bytes
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.status import BROKEN_STATES
from croncord.logs.history.counts import ROWS, job_counts
from croncord.logs.history.keys import PAIR, index_prefix, unpack_run
from croncord.logs.output.blocks import DamagedError
from croncord.logs.store import Reading

_TIME_CHARACTERS: Final = 9
"""This much of a run ID depends only on the scheduled time."""
_NEVER_STARTED: Final = (RunState.SKIPPED, RunState.MISSED)
_STARTED: Final = tuple(state for state in RunState if state not in _NEVER_STARTED)


def excess_records(
    reading: Reading, job_id: str, keep: RetentionLimits, until: bytes
) -> list[bytes]:
    """Return the keys of the records to delete. Records from the key `until` on do not count.

    The counts must be complete. Raises DamagedError if they are corrupted.
    """
    runs, failures, size, never_started = job_counts(reading, job_id)
    index = _JobIndex(reading, job_id)
    found: list[bytes] = []
    if never_started > keep.runs_per_job:
        later = sum(1 for _ in index.oldest_first(_NEVER_STARTED, until))
        keys = (key for key, _ in index.oldest_first(_NEVER_STARTED) if index.has_record(key))
        found += islice(keys, max(0, never_started - later - keep.runs_per_job))
        found = index.without_group_of(next(keys, b""), found)
    if runs <= keep.runs_per_job and size <= keep.bytes_per_job:
        return found

    # While everything fits the byte limit, sizes decide nothing and no record is decoded.
    is_too_large = size > keep.bytes_per_job
    size_of = index.size_of if is_too_large else lambda _key: 0
    for key, is_failure in index.oldest_first(_STARTED, until):
        runs, failures, size = runs - 1, failures - is_failure, size - size_of(key)
    retained: list[tuple[bytes, int]] = []
    for key, is_failure in index.oldest_first(_STARTED):
        if runs <= 1 or (runs <= keep.runs_per_job and size <= keep.bytes_per_job):
            found = found if is_too_large else index.without_group_of(key, found)
            break
        own_size = size_of(key)
        if is_failure and failures <= keep.failures_per_job:
            retained.append((key, own_size))
        elif index.has_record(key):
            found.append(key)
        else:
            continue
        runs, failures, size = runs - 1, failures - is_failure, size - own_size
    for key, own_size in reversed(retained):
        if size + own_size <= keep.bytes_per_job:
            size += own_size
        else:
            found.append(key)
    return found


class _JobIndex:
    """The entries of one job in the index of job and state."""

    def __init__(self, reading: Reading, job_id: str) -> None:
        self._reading = reading
        self._prefix = index_prefix(job_id)

    def oldest_first(
        self, states: Iterable[RunState], first: bytes = b""
    ) -> Iterator[tuple[bytes, bool]]:
        """Yield the record keys from `first` on, and whether each run failed."""
        return heapq.merge(*(self._in_state(state, first) for state in states))

    def _in_state(self, state: RunState, first: bytes) -> Iterator[tuple[bytes, bool]]:
        prefix, is_failure = self._prefix + index_prefix(state), state in BROKEN_STATES
        for entry, _ in self._reading.from_key(PAIR, prefix + first):
            if not entry.startswith(prefix):
                return
            yield entry[len(prefix) :], is_failure

    def has_record(self, key: bytes) -> bool:
        """Check that the record exists: deleting a corrupted one leaves its index entries."""
        return self._reading.get(ROWS, key) is not None

    def without_group_of(self, kept: bytes, excess: list[bytes]) -> list[bytes]:
        """Return the keys without those from the time of a kept record, if that is in a run group."""
        others = [key for key in excess if key[:_TIME_CHARACTERS] != kept[:_TIME_CHARACTERS]]
        if len(others) == len(excess):
            return excess
        try:
            return others if unpack_run(self._reading.get(ROWS, kept) or b"").group else excess
        except DamagedError:
            return excess

    def size_of(self, key: bytes) -> int:
        """Return the bytes that a record adds to the job's counts."""
        try:
            return stored_bytes(unpack_run(self._reading.get(ROWS, key) or b""))
        except DamagedError:
            return 0
