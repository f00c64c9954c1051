# Replicated state: CONTRIBUTING.md says how to change it.
"""The table of open failures, with the indexes that let a run find its entries without a scan."""

from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from typing import Final

from sortedcontainers import SortedList

from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.jobs.result import Acknowledgment
from croncord.state.tables.packed_table import PackedTable

_LAST_CHARACTER: Final = "\U0010ffff"


class FailureTable(PackedTable[OpenFailure]):
    """By `OpenFailure.key`."""

    def __init__(self) -> None:
        super().__init__(OpenFailure)
        self.counts: Counter[str] = Counter()
        """By job ID."""
        self.acknowledged_counts: Counter[str] = Counter()
        self.silent_counts: Counter[str] = Counter()
        self.job_stamps: dict[str, object] = {}
        """By job ID, an object that is replaced with each change of its entries."""
        self._keys: SortedList[str] = SortedList()
        self._acknowledged: SortedList[str] = SortedList()
        self._by_time: SortedList[tuple[datetime, str]] = SortedList()
        self._by_end: SortedList[tuple[datetime, str]] = SortedList()
        self._for_any_error: SortedList[tuple[str, datetime, str]] = SortedList()
        self._by_run: dict[str, str] = {}
        self._by_slot: dict[tuple[str, ...], str] = {}
        self._owed: SortedList[tuple[str, str]] = SortedList()

    def __setitem__(self, key: str, value: OpenFailure) -> None:
        if key in self:
            self._unindex(key)
        super().__setitem__(key, value)
        self.counts[value.job_id] += 1
        self.job_stamps[value.job_id] = object()
        if value.silence:
            self.silent_counts[value.job_id] += 1
        self._keys.add(key)
        self._by_time.add((value.failed_at, key))
        self._by_run[value.run.id] = key
        if not value.is_overflow:
            self._by_slot[value.slot] = key
        if (known := value.acknowledgment) is not None:
            self.acknowledged_counts[value.job_id] += 1
            self._acknowledged.add(key)
            if known.until is not None:
                self._by_end.add((known.until, key))
            if known.any_error:
                self._for_any_error.add((value.job_id, known.at, key))
        if not (value.is_overflow or value.is_waived):
            self._owed.add((value.run.flow, value.run.id))

    def __delitem__(self, key: str) -> None:
        self._unindex(key)
        super().__delitem__(key)

    def of_job(self, job_id: str, prefix: str = "") -> list[OpenFailure]:
        """Return the job's entries whose `Work.key` has that prefix."""
        return self._starting_with(self._keys, f"{job_id}/{prefix}")

    def of_node(self, node: str) -> list[OpenFailure]:
        return [it for job_id in self.counts for it in self.of_job(job_id, f"{node}/")]

    def acknowledged(self, job_id: str, node: str) -> list[OpenFailure]:
        return self._starting_with(self._acknowledged, f"{job_id}/{node}/")

    def acknowledged_nodes(self, job_id: str) -> set[str]:
        keys = self._acknowledged.irange(f"{job_id}/", f"{job_id}/{_LAST_CHARACTER}")
        return {key.split("/", 2)[1] for key in keys}

    def acknowledgment_ends(self, limit: int) -> list[tuple[str, datetime]]:
        """Return the keys of the acknowledgments that end first, with their end times."""
        return [(key, until) for until, key in self._by_end.islice(stop=limit)]

    def newest_for_any_error(self, job_id: str) -> Acknowledgment | None:
        """Return the job's newest acknowledgment for any error."""
        found = self._for_any_error.irange((job_id,), (job_id + _LAST_CHARACTER,), reverse=True)
        return next((self[key].acknowledgment for owner, _, key in found if owner == job_id), None)

    def of_run(self, run_id: str) -> OpenFailure | None:
        return self.get(self._by_run.get(run_id, ""))

    def in_slot(self, slot: tuple[str, ...]) -> OpenFailure | None:
        return self.get(self._by_slot.get(slot, ""))

    def owed_in(self, flow_id: str) -> frozenset[str]:
        """Return the IDs of a workflow run's listed runs that no user has acknowledged."""
        found = self._owed.irange((flow_id, ""), (flow_id, _LAST_CHARACTER))
        return frozenset(run_id for _, run_id in found)

    def job_ids(self) -> Iterator[str]:
        """Yield each job once, starting with that of the newest failure."""
        seen: set[str] = set()
        for _, key in reversed(self._by_time):
            job_id = key.partition("/")[0]
            if job_id not in seen:
                seen.add(job_id)
                yield job_id

    def _starting_with(self, keys: SortedList[str], prefix: str) -> list[OpenFailure]:
        return [self[key] for key in keys.irange(prefix, prefix + _LAST_CHARACTER)]

    def _unindex(self, key: str) -> None:
        old = self[key]
        _decrement(self.counts, old.job_id)
        self.job_stamps[old.job_id] = object()
        if old.job_id not in self.counts:
            del self.job_stamps[old.job_id]
        if old.silence:
            _decrement(self.silent_counts, old.job_id)
        self._keys.remove(key)
        self._by_time.remove((old.failed_at, key))
        del self._by_run[old.run.id]
        self._owed.discard((old.run.flow, old.run.id))
        if not old.is_overflow:
            del self._by_slot[old.slot]
        if (known := old.acknowledgment) is not None:
            _decrement(self.acknowledged_counts, old.job_id)
            self._acknowledged.remove(key)
            if known.until is not None:
                self._by_end.remove((known.until, key))
            if known.any_error:
                self._for_any_error.remove((old.job_id, known.at, key))


def _decrement(counts: Counter[str], job_id: str) -> None:
    counts[job_id] -= 1
    if not counts[job_id]:
        del counts[job_id]
