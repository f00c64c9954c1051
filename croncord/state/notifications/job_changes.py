# Replicated state: CONTRIBUTING.md says how to change it.
"""Continues a job's alerts when it is saved, paused or restored, or when a user undoes their end."""

from datetime import datetime

import msgspec

from croncord.domain.deleted_job import DeletedJob, RunSummary
from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.model import Job
from croncord.domain.notifications.alert_rules import (
    is_outdated,
    with_alert,
)
from croncord.domain.notifications.lateness import (
    has_untimed_pause,
    timer_after_job_change,
    with_pause,
    with_restart,
    with_success,
)
from croncord.domain.notifications.model import AlertState
from croncord.domain.notifications.routing import (
    alert_kind,
    kinds_of,
    without_unused_alerts,
)
from croncord.state.adoptions.table import is_left_to_host
from croncord.state.delegations.alerts import LATE_REPORTS
from croncord.state.notifications.alerts import store_alert_state
from croncord.state.notifications.outbox import (
    finish,
)
from croncord.state.state import ClusterState

_NO_ALERTS = AlertState()


def reset_alerts(state: ClusterState, job: Job, old: Job | None, at: datetime) -> None:
    """Update missed-run monitoring after a job was saved, paused or resumed."""
    before = state.watches.get(job.id, _NO_ALERTS)
    after = timer_after_job_change(job, old, without_unused_alerts(job, before), at)
    store_alert_state(state, job.id, before, after)


def pause_timer(state: ClusterState, job: Job, at: datetime) -> None:
    """Stop the timer of a job that was paused automatically."""
    if before := state.watches.get(job.id):
        store_alert_state(state, job.id, before, with_pause(before, at))


def end_lateness(state: ClusterState, job_id: str, at: datetime) -> None:
    """End the `late` alert of a job that is left to cron or systemd, whose runs nobody reports."""
    if before := state.watches.get(job_id):
        store_alert_state(state, job_id, before, with_restart(before, at))


def reset_alerts_after_restore(state: ClusterState, at: datetime) -> None:
    """Drop queued notifications and restart the alert timers after a restore from backup."""
    for delivery in [*state.deliveries.values()]:
        finish(state, delivery, at, dropped="the cluster was restored from a backup")
    LATE_REPORTS.of(state).clear()
    for job_id, alert_state in [*state.watches.items()]:
        # The successes since the backup may be unknown, so only known lateness is certain.
        restored = alert_state if alert_state.is_late else with_restart(alert_state, at)
        store_alert_state(state, job_id, alert_state, _without_runs(restored))


def _without_runs(alert_state: AlertState) -> AlertState:
    return msgspec.structs.replace(alert_state, long_runs=(), deadlines={}, unmet=())


def restore_alert_state(
    state: ClusterState, job: Job, deleted: DeletedJob, summary: RunSummary, at: datetime
) -> None:
    """Continue the alert state of a deleted job. The time of its absence counts as a pause."""
    if summary.watch is None:
        return
    alert_state = _without_runs(summary.watch)
    is_released = job.spec.paused and is_left_to_host(state, job.id)
    if is_released or has_untimed_pause(deleted.job, alert_state):
        alert_state = with_restart(alert_state, at)
    for run in summary.ended_since:
        if run.did_work and not run.group and not is_outdated(run, summary.recent):
            alert_state = with_success(alert_state, job, run)
    alert_state = timer_after_job_change(job, deleted.job, with_pause(alert_state, deleted.at), at)
    store_alert_state(state, job.id, _NO_ALERTS, alert_state)


def reopen_alert(state: ClusterState, job: Job, failure: OpenFailure) -> None:
    """Open a job's alert for a failure, so that the success of that work sends a recovery."""
    before = state.watches.get(job.id, _NO_ALERTS)
    wanted = kinds_of(job, state.notify_rule)
    after = with_alert(before, "", alert_kind(failure.run) or "missed", due=None, wanted=wanted)
    store_alert_state(state, job.id, before, after)
