"""Failing jobs, for the cluster's health."""

from datetime import datetime
from itertools import islice
from typing import Final

from croncord.domain.jobs.failures import describe_failures, worst_failure
from croncord.domain.model import Job
from croncord.operations.cluster import TroubledJob
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees
from croncord.state.failures.reading import jobs_with_failures, still_failing
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

_SHOWN: Final = 100


def failing_jobs(state: ClusterState, caller: Caller | None, now: datetime) -> list[TroubledJob]:
    """Return the newest 100 that the caller may see. None stands for the node, which sees all."""
    jobs = (state.jobs[job_id] for job_id in jobs_with_failures(state))
    views = (_view(state, job, now) for job in jobs if caller is None or sees(caller, job))
    return list(islice(filter(None, views), _SHOWN))


def _view(state: ClusterState, job: Job, now: datetime) -> TroubledJob | None:
    failures = still_failing(state, job, now)
    if not failures:
        return None
    run = worst_failure(failures).run
    return TroubledJob(
        job=job.name,
        job_id=job.id,
        run=run.id,
        state=run.state,
        summary=describe_failures(failures),
        nominal_time=iso_utc(run.nominal_time),
    )
