"""The newest rows of the jobs that people look at, in short and in memory.

A page of jobs shows some two thousand rows and is asked for again whenever one of them changes. Reading them
from the disk each time would be half of its cost.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from croncord.domain.runs.record import Run
from croncord.domain.runs.summary import RunSummary, summary_of

JOBS_MAX: Final = 300
"""Five pages of jobs, some 4 MB."""


class _Kept(NamedTuple):
    limit: int
    rows: dict[str, RunSummary]
    """By id; fewer than the limit when the job has no more."""


class NewestRows:
    """Must be told of every change of the ledger."""

    def __init__(self, read: Callable[[str, int], Iterable[Run]]) -> None:
        """`read` gives so many of a job's newest rows."""
        self._read = read
        self._jobs: OrderedDict[str, _Kept] = OrderedDict()

    def of(self, job_id: str, limit: int) -> list[RunSummary]:
        """Return at most `limit` rows of a job, newest first."""
        kept = self._jobs.get(job_id)
        if kept is None or kept.limit < limit:
            rows = {run.id: summary_of(run) for run in self._read(job_id, limit)}
            kept = self._jobs[job_id] = _Kept(limit, rows)
        self._jobs.move_to_end(job_id)
        if len(self._jobs) > JOBS_MAX:
            self._jobs.popitem(last=False)
        return [kept.rows[run_id] for run_id in sorted(kept.rows, reverse=True)[:limit]]

    def put(self, run: Run) -> None:
        """Note a row that is new or replaces one."""
        kept = self._jobs.get(run.job_id)
        if kept is not None:
            kept.rows[run.id] = summary_of(run)
            if len(kept.rows) > kept.limit:
                del kept.rows[min(kept.rows)]

    def delete(self, run_ids: Iterable[str]) -> None:
        """Note rows that are gone: their jobs are read anew."""
        gone = set(run_ids)
        for job_id, kept in tuple(self._jobs.items()):
            if not gone.isdisjoint(kept.rows):
                del self._jobs[job_id]
