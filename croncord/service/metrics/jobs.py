"""Per-job metrics about recent runs."""

from collections.abc import AsyncIterator, Hashable, Iterable, Sequence
from datetime import datetime
from itertools import islice
from typing import Final, NamedTuple, TypeVar

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.jobs.result import RunEntry
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.summary import duration_ms
from croncord.domain.runs.superseding import event_order
from croncord.metrics import Family, Labels, Sample, gauge
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import visible_job_ids
from croncord.service.cache import Cache
from croncord.state.failures.reading import unacknowledged_count
from croncord.state.state import ClusterState

T = TypeVar("T")

JOBS_MAX: Final = 1000
"""How many jobs have all series, oldest first. The others have those that alert rules need."""
_SAMPLES_BYTES: Final = 1600
_BATCH: Final = 50


class _Alerting(NamedTuple):
    """The texts of a job's samples; empty for a value of 0."""

    stamp: int
    succeeded_at: str
    failures: str
    open_failures: str
    is_paused: str


class _Samples(NamedTuple):
    duration: Sample | None
    succeeded_at: Sample | None
    failures: Sample | None
    open_failures: Sample | None
    is_paused: Sample | None


class JobMetrics:
    """Per-job metrics. A job's samples are computed once for each change of it."""

    def __init__(self, run_history: RunHistory, cache: Cache) -> None:
        self._run_history = run_history
        self._cache = cache
        self._alerting_rows: dict[str, _Alerting] = {}

    async def families(self, state: ClusterState, caller: Caller) -> AsyncIterator[Family]:
        """Yield the metrics of the jobs that the caller can see.

        The oldest jobs have `Sample` objects. The `others` have only texts, which take less memory.
        """
        job_ids = visible_job_ids(state, caller)
        oldest_first = state.jobs if job_ids is None else state.tagged.in_table_order(job_ids)
        shown = [state.jobs[job_id] for job_id in islice(oldest_first, JOBS_MAX)]
        others = await self._alerting_texts(state, list(islice(oldest_first, JOBS_MAX, None)))
        rows = [
            self._cached_samples(state, job, {"job_name": job.name}) async for job in paced(shown)
        ]
        yield Family(
            "croncord_job_last_success_timestamp_seconds",
            "gauge",
            "Unix time at which the job last finished successfully on all of its nodes, not counting "
            "runs with nothing to do; absent until the first success",
            _present(it.succeeded_at for it in rows),
            _present(it.succeeded_at for it in others),
        )
        yield Family(
            "croncord_job_last_duration_seconds",
            "gauge",
            "Duration of the job's latest finished run",
            _present(it.duration for it in rows),
        )
        yield Family(
            "croncord_job_consecutive_failures",
            "gauge",
            "Number of consecutive unsuccessful runs of the job, up to its latest run; at least the "
            "number of nodes on which its latest run failed",
            _present(it.failures for it in rows),
            _present(it.failures for it in others),
        )
        yield Family(
            "croncord_job_open_failures",
            "gauge",
            "Number of the job's failures that are neither fixed nor acknowledged",
            _present(it.open_failures for it in rows),
            _present(it.open_failures for it in others),
        )
        yield Family(
            "croncord_job_paused",
            "gauge",
            "1 if the job is paused",
            _present(it.is_paused for it in rows),
            _present(it.is_paused for it in others),
        )
        yield gauge(
            "croncord_jobs_omitted",
            f"Number of jobs beyond the {JOBS_MAX} oldest; they have no duration series, and their "
            "other series are absent while the value is 0",
            len(others),
        )

    async def _alerting_texts(self, state: ClusterState, job_ids: Sequence[str]) -> list[_Alerting]:
        known = self._alerting_rows
        for deleted in known.keys() - state.jobs:
            del known[deleted]
        rows = []
        for start in range(0, len(job_ids), _BATCH):
            await checkpoint()
            shared = _shared_stamp(state)
            for job in filter(None, map(state.jobs.get, job_ids[start : start + _BATCH])):
                row = known.get(job.id)
                stamp = hash((shared, self._stamp(state, job)))
                if row is None or row.stamp != stamp:
                    labels = {"job_name": job.name}
                    texts = (
                        Sample(it, labels).text if it else "" for it in self._values(state, job)
                    )
                    row = known[job.id] = _Alerting(stamp, *texts)
                rows.append(row)
        return rows

    def _stamp(self, state: ClusterState, job: Job) -> Hashable:
        return (
            state.jobs.stamp(job.id),
            unacknowledged_count(state, job),
            state.results.stamp(job.id),
            state.recent.stamp(job.id),
            state.watches.stamp(job.id),
            self._run_history.revision(job.id),
        )

    def _cached_samples(self, state: ClusterState, job: Job, labels: Labels) -> _Samples:
        key = ("metrics", job.id)
        stamp = (job, _shared_stamp(state), self._stamp(state, job))
        samples: _Samples | None = self._cache.find(key, stamp)
        if samples is None:
            values = (_duration(state.recent.get(job.id, ())), *self._values(state, job))
            samples = _Samples(*(None if it is None else Sample(it, labels) for it in values))
            self._cache.put(key, stamp, samples, _SAMPLES_BYTES)
        return samples

    def _values(self, state: ClusterState, job: Job) -> tuple[float | None, int, int, bool]:
        result = state.result_of(job.id)
        return (
            _timestamp(result.succeeded_at or self._earlier_success(state, job.id)),
            max(job.failures, _failed(result.failures(job, state))),
            unacknowledged_count(state, job),
            job.spec.paused,
        )

    def _earlier_success(self, state: ClusterState, job_id: str) -> datetime | None:
        """Return the last success from the run records, because a stored job result can lack it."""
        run = self._last_successful_run(job_id, state.recent.get(job_id, ()))
        alert_state = state.watches.get(job_id)
        has_alert = alert_state is not None and alert_state.trouble
        if run is None or run.group or (run.shard_count > 1 and has_alert):
            return None  # it says nothing about the other nodes
        return run.finished_at

    def _last_successful_run(self, job_id: str, rows: Sequence[Run]) -> Run | None:
        good = [row for row in rows if row.state is RunState.SUCCEEDED]
        if rows and not good:
            good = self._run_history.page(
                RunFilter(job_id=job_id, state=RunState.SUCCEEDED), limit=1
            )
        return next((it for it in reversed(good) if it.did_work), None)


def _present(samples: Iterable[T | None]) -> list[T]:
    """Omit the jobs without a value: one that has never run has no duration, for example."""
    return [it for it in samples if it]


def _shared_stamp(state: ClusterState) -> Hashable:
    return state.level, state.nodes.digest, state.secrets.digest


def _failed(failures: Sequence[RunEntry]) -> int:
    """Count as `Job.failures` does, but each node separately."""
    return sum(it.state is not RunState.MISSED for it in failures)


def _timestamp(at: datetime | None) -> float | None:
    return None if at is None else at.timestamp()


def _duration(rows: Sequence[Run]) -> float | None:
    for row in sorted(rows, key=lambda row: (row.nominal_time, event_order(row)), reverse=True):
        if (took_ms := duration_ms(row)) is not None:
            return took_ms / 1000
    return None
