"""Finds the names and records that belong to totals, which hold only job IDs and times."""

from datetime import timedelta

from croncord.domain.runs.record import Run
from croncord.domain.totals import Total
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.state.state import ClusterState


def job_name(state: ClusterState, history: RunHistory, job_id: str) -> str:
    """Return the name of a job that may have been deleted, or its ID if nothing else is left."""
    if job := state.job_or_deleted(job_id):
        return job.name
    runs = history.page(RunFilter(job_id=job_id), limit=1)
    return runs[0].job if runs else job_id


def last_failed_run(history: RunHistory, job_id: str, total: Total) -> Run | None:
    """Return the record of a total's last failure, unless retention has deleted it."""
    at = total.last_failure_at
    until = at + timedelta(milliseconds=1)
    where = RunFilter(job_id=job_id, state=total.last_failure[1], since=at, until=until)
    return max(history.page(where, limit=10), key=lambda it: it.decided_at, default=None)
