# Replicated state: CONTRIBUTING.md says how to change it.
"""Whether a job's alerts still apply. Its `AlertState` keeps them until their end is sent."""

from datetime import datetime, timedelta
from typing import Final

from croncord.domain.model import Job
from croncord.domain.notifications.model import AlertState
from croncord.domain.notifications.routing import late_since
from croncord.state.failures.reading import is_failing
from croncord.state.state import ClusterState

_NOTHING: Final = AlertState()


def has_open_alert(state: ClusterState, job: Job, now: datetime) -> bool:
    alert_state = state.watches.get(job.id, _NOTHING)
    if job.is_auto_paused or late_since(job, alert_state, now) or overdue_run(state, job, now):
        return True
    if job.spec.must_end_by and (alert_state.missed_deadline or alert_state.deadlines):
        return True
    return bool(alert_state.trouble) and _has_listed_failure(state, job, now)


def _has_listed_failure(state: ClusterState, job: Job, now: datetime) -> bool:
    if state.failures.acknowledged_counts[job.id] < state.failures.counts[job.id]:
        return True
    return any(is_failing(state, it, now) for it in state.failures.of_job(job.id))


def jobs_that_may_have_alerts(state: ClusterState) -> list[str]:
    """Return the IDs of all jobs for which `has_open_alert` may find one."""
    watched = (
        job_id
        for job_id, it in state.watches.items()
        if it.trouble or it.is_late or it.long_runs or it.deadlines or it.missed_deadline
    )
    return list(dict.fromkeys((*_auto_paused_jobs(state), *watched)))


def _auto_paused_jobs(state: ClusterState) -> list[str]:
    """Return their IDs. A successful manual run clears the `AlertState`, but the job stays paused."""
    found = {it for it in state.paused_jobs if state.jobs[it].is_auto_paused}
    if not found:
        return []
    return [it for it in state.jobs if it in found]  # the order of a set differs between nodes


def overdue_run(state: ClusterState, job: Job, now: datetime) -> tuple[datetime, str] | None:
    """Return since when a run has taken too long, and its ID. An external run has none yet."""
    alert_state = state.watches.get(job.id, _NOTHING)
    seconds = job.spec.notify.too_long_seconds
    if seconds is None or (not alert_state.trouble and not alert_state.long_runs):
        return None
    runs = filter(None, map(state.open_runs.get, alert_state.long_runs))
    starts = [(it.claimed_at, it.id) for it in runs if it.claimed_at]
    for address in state.addresses.get(job.id, ()):
        if external := state.external_runs.get(address.id):
            starts += [(it.started_at, "") for it in external.active if it.alerted_too_long]
    started_at, run_id = min(starts, default=(now, ""))
    since = started_at + timedelta(seconds=seconds)
    return (since, run_id) if since <= now else None
