# Replicated state: CONTRIBUTING.md says how to change it.
"""The table of job results, which encodes a large result when it is read, not at each change.

This is local to a node. Readers, digests and snapshots always get the current value.
"""

from typing import Final

from croncord.domain.jobs.result import JobResult
from croncord.domain.jobs.result_builder import ResultBuilder
from croncord.state.tables.packed_table import PackedEntries, PackedTable

_LARGE: Final = 16
"""Entries from which a result is kept as a builder."""
_BUILDERS_KEPT: Final = 128


class ResultTable(PackedTable[JobResult]):
    def __init__(self) -> None:
        super().__init__(JobResult)
        self._builders: dict[str, ResultBuilder] = {}
        """The least recently changed first."""
        self._unwritten: set[str] = set()

    def builder(self, job_id: str) -> ResultBuilder:
        """Return a stored result in its mutable form. Pass it to `save` after a change."""
        kept = self._builders.get(job_id)
        return ResultBuilder(self[job_id]) if kept is None else kept

    def save(self, job_id: str, builder: ResultBuilder) -> None:
        if len(builder) < _LARGE or job_id not in self:
            self[job_id] = builder.result()
            return
        self._builders.pop(job_id, None)
        self._builders[job_id] = builder
        self._unwritten.add(job_id)
        if len(self._builders) > _BUILDERS_KEPT:
            oldest = next(iter(self._builders))
            self._write(oldest)
            del self._builders[oldest]

    def is_unwritten(self, job_id: str) -> bool:
        return job_id in self._unwritten

    def __getitem__(self, key: str) -> JobResult:
        self._write(key)
        return super().__getitem__(key)

    def __setitem__(self, key: str, value: JobResult) -> None:
        self._discard(key)
        super().__setitem__(key, value)

    def __delitem__(self, key: str) -> None:
        self._discard(key)
        super().__delitem__(key)

    @property
    def digest(self) -> int:
        self._write_all()
        return super().digest

    def stamp(self, key: str) -> int | None:
        self._write(key)
        return super().stamp(key)

    def copy_entries(self) -> PackedEntries[JobResult]:
        self._write_all()
        return super().copy_entries()

    def _write_all(self) -> None:
        for job_id in [*self._unwritten]:
            self._write(job_id)

    def _write(self, job_id: str) -> None:
        if job_id in self._unwritten:
            self._unwritten.remove(job_id)
            super().__setitem__(job_id, self._builders[job_id].result())

    def _discard(self, job_id: str) -> None:
        self._builders.pop(job_id, None)
        self._unwritten.discard(job_id)
