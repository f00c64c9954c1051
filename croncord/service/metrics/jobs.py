"""Per-job metrics about recent runs, for a limited number of jobs."""

from collections.abc import AsyncIterator, Sequence
from datetime import datetime
from itertools import islice
from typing import Final, NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.jobs.result import RunEntry
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.outcome import event_order
from croncord.domain.runs.record import Run
from croncord.metrics import Family, gauge, gauges
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import visible_job_ids
from croncord.state.failures.reading import unacknowledged_count
from croncord.state.state import ClusterState

JOBS_MAX: Final = 1000
"""Maximum jobs with their own series, oldest first. The others are only counted."""
LOOKUPS_MAX: Final = 50
"""Maximum run history lookups per scrape."""


class _Known(NamedTuple):
    """A job's last successful run, as of its newest run at that time."""

    newest: str
    success: Run | None


class _Summary(NamedTuple):
    succeeded_at: float | None
    duration: float | None
    failures: int
    open_failures: int
    is_paused: bool


class JobMetrics:
    """Per-job metrics.

    Caches each job's last success once it is no longer among its recent runs.
    """

    def __init__(self, ledger: RunHistory) -> None:
        self._ledger = ledger
        self._known: dict[str, _Known] = {}
        self._lookups = 0

    async def families(self, state: ClusterState, caller: Caller) -> AsyncIterator[Family]:
        """Yield the metrics of the jobs that the caller can see."""
        self._lookups = LOOKUPS_MAX
        job_ids = visible_job_ids(state, caller)
        oldest_first = state.jobs if job_ids is None else state.tagged.in_table_order(job_ids)
        shown = [state.jobs[job_id] for job_id in islice(oldest_first, JOBS_MAX)]
        omitted = len(oldest_first) - len(shown)
        # The cache is shared by callers with different tags, so evict only deleted jobs.
        self._known = {key: known for key, known in self._known.items() if key in state.jobs}
        summaries = [
            ({"job_name": job.name}, self._summary(state, job)) async for job in paced(shown)
        ]
        yield gauges(
            "croncord_job_last_success_timestamp_seconds",
            "Unix time at which the job last finished successfully on all of its nodes; absent until "
            "the first success",
            [(name, it.succeeded_at) for name, it in summaries],
        )
        yield gauges(
            "croncord_job_last_duration_seconds",
            "Duration of the job's latest finished run",
            [(name, it.duration) for name, it in summaries],
        )
        yield gauges(
            "croncord_job_consecutive_failures",
            "Number of consecutive unsuccessful runs of the job, up to its latest run; at least the "
            "number of nodes on which its latest run failed",
            [(name, it.failures) for name, it in summaries],
        )
        yield gauges(
            "croncord_job_open_failures",
            "Number of the job's failures that are neither fixed nor acknowledged",
            [(name, it.open_failures) for name, it in summaries],
        )
        yield gauges(
            "croncord_job_paused",
            "1 if the job is paused",
            [(name, it.is_paused) for name, it in summaries],
        )
        yield gauge(
            "croncord_jobs_omitted",
            f"Number of jobs left out of the per-job metrics, which cover at most {JOBS_MAX} jobs",
            omitted,
        )

    def _summary(self, state: ClusterState, job: Job) -> _Summary:
        result = state.result_of(job.id)
        return _Summary(
            _timestamp(result.succeeded_at or self._earlier_success(state, job.id)),
            _duration(state.recent.get(job.id, ())),
            max(job.failures, _failed(result.failures(job, state))),
            unacknowledged_count(state, job),
            job.spec.paused,
        )

    def _earlier_success(self, state: ClusterState, job_id: str) -> datetime | None:
        """Return a last success from before feature level 4, which the job's result may lack."""
        run = self._last_successful_run(job_id, state.recent.get(job_id, ()))
        watch = state.watches.get(job_id)
        if (
            run is None
            or run.group
            or (run.shard_count > 1 and watch is not None and watch.trouble)
        ):
            return None  # it says nothing about the other nodes
        return run.finished_at

    def _last_successful_run(self, job_id: str, rows: Sequence[Run]) -> Run | None:
        if not rows:
            return None
        known = self._known.get(job_id)
        good = [row for row in rows if row.state is RunState.SUCCEEDED]
        success: Run | None
        if good:
            success = good[-1]
        elif known is not None and any(row.id == known.newest for row in rows):
            success = known.success
        elif self._lookups:
            self._lookups -= 1
            where = RunFilter(job_id=job_id, state=RunState.SUCCEEDED)
            success = next(iter(self._ledger.page(where, limit=1)), None)
        else:
            return known.success if known else None
        self._known[job_id] = _Known(rows[-1].id, success)
        return success


def _failed(failures: Sequence[RunEntry]) -> int:
    """Count as `Job.failures` does, but each node separately."""
    return sum(it.state is not RunState.MISSED for it in failures)


def _timestamp(at: datetime | None) -> float | None:
    return None if at is None else at.timestamp()


def _duration(rows: Sequence[Run]) -> float | None:
    for row in sorted(rows, key=lambda row: (row.nominal_time, event_order(row)), reverse=True):
        if row.started_at and row.finished_at:
            return (row.finished_at - row.started_at).total_seconds()
    return None
