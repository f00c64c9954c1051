"""When a job's problems may have changed. If a kind of problem reads a new table, add it here."""

from collections.abc import Callable, Hashable, Iterable, Mapping
from datetime import datetime
from typing import Final, NamedTuple

from croncord.domain.model import Job
from croncord.service.changed_keys import ChangedKeys
from croncord.service.problems.kinds import JOB_STATE_KINDS
from croncord.state.notifications.open_alerts import long_run_seconds
from croncord.state.notifications.reports import ACKNOWLEDGED
from croncord.state.state import ClusterState


class _Table(NamedTuple):
    """A table that the problems of jobs are derived from, and stamps that show its changes."""

    whole: Callable[[ClusterState], object]
    of_job: Callable[[ClusterState, Job], object]
    by_job: Callable[[ClusterState], Mapping[str, Hashable]] | None = None
    """Shows which jobs a change affects. Without it, a change counts for all jobs."""


def _acknowledgments(state: ClusterState, job: Job) -> list[int]:
    table = ACKNOWLEDGED.of(state)
    if not table.digest:
        return []
    return [*filter(None, (table.stamp(f"{kind}/{job.id}") for kind in JOB_STATE_KINDS))]


def _last_success(state: ClusterState, job: Job) -> datetime | None:
    """Return its time only if the job has an acknowledged failure, which a success can give up."""
    if job.id not in state.failures.acknowledged_counts:
        return None
    return state.result_of(job.id).succeeded_at


def _results_by_job(state: ClusterState) -> dict[str, Hashable]:
    stamps = state.results.stamps
    return {it: stamps[it] for it in state.failures.acknowledged_counts if it in stamps}


def _external_runs(state: ClusterState, job: Job) -> int | None:
    """Return their digest only if an external run of the job can take too long."""
    return state.external_runs.digest if job.spec.notify.too_long_seconds else None


def _external_runs_by_job(state: ClusterState) -> dict[str, Hashable]:
    stamp = state.external_runs.stamp
    return {job_id: tuple(stamp(it.id) for it in urls) for job_id, urls in state.addresses.items()}


_TABLES: Final = (
    _Table(
        whole=lambda state: state.definitions_stamp,
        of_job=lambda state, job: state.jobs.stamp(job.id),
        by_job=lambda state: state.jobs.stamps,
    ),
    _Table(
        whole=lambda state: state.notify_settings.digest,
        of_job=lambda state, _job: state.notify_settings.digest,
    ),
    _Table(whole=lambda state: ACKNOWLEDGED.of(state).digest, of_job=_acknowledgments),
    _Table(
        whole=lambda state: state.failures.digest,
        of_job=lambda state, job: state.failures.job_stamps.get(job.id),
        by_job=lambda state: state.failures.job_stamps,
    ),
    _Table(
        whole=lambda state: state.watches.digest,
        of_job=lambda state, job: state.watches.stamp(job.id),
        by_job=lambda state: state.watches.stamps,
    ),
    _Table(whole=lambda state: state.results.digest, of_job=_last_success, by_job=_results_by_job),
    _Table(
        whole=lambda state: state.external_runs.digest,
        of_job=_external_runs,
        by_job=_external_runs_by_job,
    ),
)


class ProblemChanges:
    """Detects changes in the inputs of the jobs' problems: the tables, the feature level and time."""

    def __init__(self) -> None:
        self._shared_stamp: object = None
        self._minute = 0.0
        self._wholes: dict[_Table, object] = {}
        self._changed_keys = {it: ChangedKeys() for it in _TABLES}

    @staticmethod
    def stamp(state: ClusterState, job: Job, now: datetime) -> object:
        """Return a value that changes whenever the job's problems may have changed."""
        minute = _minute(now) if _depends_on_time(state, job) else None
        return state.level, minute, [table.of_job(state, job) for table in _TABLES]

    def changed_jobs(
        self, state: ClusterState, now: datetime, all_jobs: Callable[[], Iterable[str]]
    ) -> list[str]:
        """Return the IDs of the jobs whose problems may have changed since the last call."""
        changed: list[str] = []
        shared_stamp = _shared_stamp(state)
        if shared_stamp != self._shared_stamp:
            self._shared_stamp = shared_stamp
            changed += all_jobs()
        elif _minute(now) != self._minute:
            jobs = filter(None, map(state.jobs.get, all_jobs()))
            changed += [it.id for it in jobs if _depends_on_time(state, it)]
        self._minute = _minute(now)
        for table in _TABLES:
            changed += self._changed_in(state, table)
        return changed

    def _changed_in(self, state: ClusterState, table: _Table) -> list[str]:
        whole = table.whole(state)
        if table.by_job is None or whole == self._wholes.get(table):
            return []
        self._wholes[table] = whole
        return self._changed_keys[table].since_last(table.by_job(state))


def _shared_stamp(state: ClusterState) -> object:
    """Return a stamp of the inputs whose changes count for all jobs."""
    return state.level, [table.whole(state) for table in _TABLES if table.by_job is None]


def _depends_on_time(state: ClusterState, job: Job) -> bool:
    """Whether the job can be late, can take too long, or has a failure that can expire."""
    if job.spec.late_after_seconds or long_run_seconds(state, job):
        return True
    return job.id in state.failures.acknowledged_counts


def _minute(now: datetime) -> float:
    return now.timestamp() // 60
