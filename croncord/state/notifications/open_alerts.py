# Replicated state: CONTRIBUTING.md says how to change it.
"""Whether a job's alerts still apply. Its `AlertState` keeps them until their end is sent."""

from datetime import datetime, timedelta
from typing import Final

from croncord.domain.feature_level import Rule
from croncord.domain.model import Job
from croncord.domain.notifications.alert_rules import STUCK_AFTER
from croncord.domain.notifications.model import AlertState
from croncord.domain.notifications.routing import late_since
from croncord.domain.runs.gates import gates_of
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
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


def long_run_seconds(state: ClusterState, job: Job) -> int | None:
    """Return the duration after which a run of the job can take too long.

    `queue_all` has a default, because it skips no run that would reveal a hang.
    """
    if not state.has(Rule.BLOCKED_QUEUES):
        return job.spec.notify.too_long_seconds
    if job.spec.notify.too_long_seconds is None and job.spec.overlap == "queue_all":
        return int(STUCK_AFTER.total_seconds())
    return job.spec.notify.too_long_seconds


def takes_too_long(state: ClusterState, job: Job, run: Run, now: datetime) -> bool:
    """Return whether a run needs a `too_long` alert, and has had none so far."""
    seconds = long_run_seconds(state, job)
    if seconds is None or run.state is not RunState.RUNNING or run.claimed_at is None:
        return False
    if now - run.claimed_at <= timedelta(seconds=seconds):
        return False
    if run.id in state.watches.get(job.id, _NOTHING).long_runs:
        return False
    if job.spec.notify.too_long_seconds is not None:
        return True
    return any(_is_queued_behind(job, it, run, now) for it in state.runs_of_job(job.id))


def _is_queued_behind(job: Job, queued: Run, running: Run, now: datetime) -> bool:
    """Whether a run that no user has requested became due while the other ran, and waits for it."""
    if queued.state is not RunState.PENDING or queued.by or running.claimed_at is None:
        return False
    if queued.awaits_approval or queued.is_waiting:
        return False
    if "own_limit" in (gates_of(queued).overlap, gates_of(running).overlap):  # a backfill
        return False
    scopes = {overlap_scope(job.spec.target, it.target) for it in (queued, running)}
    is_same_queue = len(scopes) == 1 or bool(running.group)
    return is_same_queue and running.claimed_at < queued.nominal_time <= now


def overdue_run(state: ClusterState, job: Job, now: datetime) -> tuple[datetime, str] | None:
    """Return since when a run has taken too long, and its ID. An external run has none yet."""
    alert_state = state.watches.get(job.id, _NOTHING)
    seconds = long_run_seconds(state, job)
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
