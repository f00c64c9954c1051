"""In-memory cache of the newest run summaries of recently viewed jobs.

A page of jobs shows about 2,000 runs and is requested again whenever one of them changes. Reading
them from disk each time would be half of its cost.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from croncord.domain.runs.record import Run
from croncord.domain.runs.summary import RunSummary, summary_of

JOBS_MAX: Final = 300
"""Five pages of jobs, about 4 MB."""


class _CacheEntry(NamedTuple):
    limit: int
    rows: dict[str, RunSummary]
    """By run ID; fewer than `limit` if the job has no more."""


class NewestRows:
    """LRU cache by job. It must be notified of every change to the run history."""

    def __init__(self, read: Callable[[str, int], Iterable[Run]]) -> None:
        """`read(job_id, n)` returns a job's `n` newest run records."""
        self._read = read
        self._jobs: OrderedDict[str, _CacheEntry] = OrderedDict()

    def of(self, job_id: str, limit: int) -> list[RunSummary]:
        """Return up to `limit` run summaries of a job, newest first."""
        entry = self._jobs.get(job_id)
        if entry is None or entry.limit < limit:
            rows = {run.id: summary_of(run) for run in self._read(job_id, limit)}
            entry = self._jobs[job_id] = _CacheEntry(limit, rows)
        self._jobs.move_to_end(job_id)
        if len(self._jobs) > JOBS_MAX:
            self._jobs.popitem(last=False)
        return [entry.rows[run_id] for run_id in sorted(entry.rows, reverse=True)[:limit]]

    def put(self, run: Run) -> None:
        """Add or replace a run if its job is cached."""
        entry = self._jobs.get(run.job_id)
        if entry is not None:
            entry.rows[run.id] = summary_of(run)
            if len(entry.rows) > entry.limit:
                del entry.rows[min(entry.rows)]

    def delete(self, run_ids: Iterable[str]) -> None:
        """Invalidate the jobs whose cached runs were deleted."""
        gone = set(run_ids)
        for job_id, entry in tuple(self._jobs.items()):
            if not gone.isdisjoint(entry.rows):
                del self._jobs[job_id]
