"""Finds the run records that exceed a job's retention limits.

A job keeps its newest runs as long as they fit both limits, and always the newest one. Of the older
runs it keeps those that are among its newest failures and still fit the byte limit. Records of runs
that never started or are unreported have a limit of their own. The limits on runs never split a run
group, which could then not be continued.

The search starts from the job's counts and walks its index from the old end, so it visits only the
excess records and the retained failures.
"""

import heapq
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from itertools import islice, takewhile
from typing import Final

from croncord.domain.retention import LAST_RUNS, Cutoff, RetentionLimits, stored_bytes
from croncord.domain.runs.lifecycle import OPEN_STATES, Reason, RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import BROKEN_STATES
from croncord.logs.history.counts import ROWS, job_counts
from croncord.logs.history.keys import PAIR, first_id, index_prefix, unpack_run
from croncord.logs.output.blocks import DamagedError
from croncord.logs.store import Reading

BEGINNING: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)
_TIME_CHARACTERS: Final = 9
"""This much of a run ID depends only on the scheduled time."""
_NEVER_STARTED: Final = (RunState.SKIPPED, RunState.MISSED)
_STARTED: Final = tuple(state for state in RunState if state not in {*_NEVER_STARTED, *OPEN_STATES})
_UNREPORTED: Final = index_prefix(Reason.UNREPORTED)


def oldest_kept(now: datetime, days: int) -> datetime:
    """Return the age cutoff: the start of a UTC day, since logs are stored by day."""
    day = now.astimezone(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
    return day - timedelta(days=days)


def last_runs_since(reading: Reading, job_id: str, now: datetime) -> datetime:
    """Return the scheduled time of the oldest of a job's last runs; `BEGINNING` if it has fewer."""
    index = _JobIndex(reading, job_id)
    since = now + _MILLISECOND
    for _ in range(LAST_RUNS):
        if not (key := index.newest_below(_STARTED, first_id(since))):
            return BEGINNING
        since = _time_of(key)
    return since


def age_cutoff(reading: Reading, job_id: str, keep: RetentionLimits, now: datetime) -> datetime:
    """Return the time before which a job's records are too old."""
    by_days = oldest_kept(now, keep.days)
    if not keep.has_age_exemptions:
        return by_days
    return min(by_days, last_runs_since(reading, job_id, now))


def records_before(reading: Reading, job_id: str, cutoff: datetime) -> Iterator[bytes]:
    """Yield the keys of a job's records that are scheduled before `cutoff`."""
    prefix = index_prefix(job_id)
    end = prefix + first_id(cutoff)
    for entry, _ in takewhile(lambda it: it[0] < end, reading.from_key("job_id", prefix)):
        if reading.get(ROWS, key := entry[len(prefix) :]) is not None:
            yield key


def cutoff_after(reading: Reading, run: Run, keep: RetentionLimits) -> Cutoff:
    """Return the cutoff that the deletion of an excess record causes."""
    index = _JobIndex(reading, run.job_id)
    after = run.nominal_time + _MILLISECOND
    has_run = not (run.never_started or run.is_unreported)
    later = index.oldest_first(_STARTED if has_run else _NEVER_STARTED, first_id(after))
    at = next((_time_of(key) for key, _ in later), after)
    if has_run and job_counts(reading, run.job_id).size > keep.bytes_per_job:
        return Cutoff(at, "bytes", keep.bytes_per_job)
    return Cutoff(at, "runs", keep.runs_per_job)


def presumed_cutoffs(
    reading: Reading, job_id: str, keep: RetentionLimits, created_at: datetime, now: datetime
) -> Iterator[tuple[Iterable[RunState], Cutoff]]:
    """Yield a cutoff for each limit that a job has reached, with the states that it applies to."""
    has_aged = created_at < oldest_kept(now, keep.days)
    if has_aged and created_at < (at := age_cutoff(reading, job_id, keep, now)):
        yield _STARTED + _NEVER_STARTED, Cutoff(at, "days", keep.days)
    index = _JobIndex(reading, job_id)
    counts = job_counts(reading, job_id)
    spared = BROKEN_STATES if counts.failures < keep.failures_per_job else ()
    for states, count in ((_STARTED, counts.runs), (_NEVER_STARTED, counts.never_started)):
        if (surplus := count - keep.runs_per_job) >= 0:
            for key, _ in islice(index.oldest_first(states), surplus, surplus + 1):
                affected = [it for it in states if it not in spared]
                yield affected, Cutoff(_time_of(key), "runs", keep.runs_per_job)
    if counts.runs and counts.size + counts.size / counts.runs > keep.bytes_per_job:
        for key, _ in islice(index.oldest_first(_STARTED), 1):
            yield _STARTED, Cutoff(_time_of(key), "bytes", keep.bytes_per_job)


def _time_of(key: bytes) -> datetime:
    """Return the scheduled time, which is the first 48 of the 120 bits of a run ID."""
    return BEGINNING + (int(key, 32) >> 72) * _MILLISECOND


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
            # The records that replace these may be gone from all members by now.
            found += sorted({*takewhile(key.__gt__, index.unreported())}.difference(found))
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
        self, states: tuple[RunState, ...], first: bytes = b""
    ) -> Iterator[tuple[bytes, bool]]:
        """Yield the record keys from `first` on, and whether each run failed."""
        found = heapq.merge(*(self._in_state(state, first) for state in states))
        if states == _NEVER_STARTED:
            return heapq.merge(found, ((key, False) for key in self.unreported(first)))
        return (it for it in found if not (it[1] and self.is_unreported(it[0])))

    def unreported(self, first: bytes = b"") -> Iterator[bytes]:
        return (key for key, _ in self._in_state(RunState.LOST, first) if self.is_unreported(key))

    def is_unreported(self, key: bytes) -> bool:
        return self._reading.get("reason", _UNREPORTED + key) is not None

    def _in_state(self, state: RunState, first: bytes) -> Iterator[tuple[bytes, bool]]:
        prefix = self._prefix + index_prefix(state)
        is_failure = state in BROKEN_STATES
        for entry, _ in self._reading.from_key(PAIR, prefix + first):
            if not entry.startswith(prefix):
                return
            yield entry[len(prefix) :], is_failure

    def newest_below(self, states: Iterable[RunState], end: bytes) -> bytes:
        """Return the greatest record key below `end`, or an empty one."""
        newest = b""
        for state in states:
            prefix = self._prefix + index_prefix(state)
            found = self._reading.below(PAIR, prefix + end)
            while found and self.is_unreported(found[0].removeprefix(prefix)):
                found = self._reading.below(PAIR, found[0])
            if found and found[0].startswith(prefix):
                newest = max(newest, found[0][len(prefix) :])
        return newest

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
