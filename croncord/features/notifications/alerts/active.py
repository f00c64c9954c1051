"""Derives active alerts and their Alertmanager labels from the replicated state (pure).

An alert is represented by a notification that describes it.
"""

from collections.abc import Iterator
from datetime import datetime
from typing import Final

from croncord.domain.feature_level import Rule
from croncord.domain.model import Job
from croncord.domain.notifications.model import AlertState, Kind, Notification
from croncord.domain.notifications.routing import kinds_of
from croncord.state.adoptions.alerts import alert_notification, notified_job
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.notifications.incidents import standing_alerts
from croncord.state.notifications.open_alerts import (
    has_open_alert,
    jobs_that_may_have_alerts,
    recorded_alerts,
)
from croncord.state.notifications.outbox import is_muted
from croncord.state.state import ClusterState

_FAILED: Final = ("CronCordJobFailed", "critical")
_LATE: Final = ("CronCordJobLate", "warning")
_NAME_AND_SEVERITY: Final[dict[Kind, tuple[str, str]]] = {
    "failure": _FAILED,
    "lost": _FAILED,
    "missed": _LATE,
    "late": _LATE,
    "too_long": _LATE,
    "approval": ("CronCordApprovalPending", "info"),
    "no_quorum": ("CronCordNoQuorum", "critical"),
    "node_down": ("CronCordNodeDown", "critical"),
    "adoption_problem": ("CronCordAdoptionProblem", "critical"),
    "delayed": ("CronCordRunsDelayed", "warning"),
    "calendar": ("CronCordCalendarUnavailable", "warning"),
    "source_failure": ("CronCordSourceFailed", "warning"),
    "cluster_problem": ("CronCordClusterProblem", "warning"),
    "clock": ("CronCordClockSetBack", "warning"),
    "test": ("CronCordTest", "info"),
}
_RATE_LIMITED: Final = ("CronCordRateLimited", "warning")

Labels = frozenset[tuple[str, str]]


def is_one_off(notification: Notification) -> bool:
    """Whether a notification reports an event that leaves no condition in the state."""
    return notification.kind in ("clock", "test") or notification.reason == "rate_limit"


def labels_of(state: ClusterState, notification: Notification) -> Labels:
    """Return the labels of the alert that a notification describes; empty if it describes none."""
    named = _NAME_AND_SEVERITY.get(notification.kind)
    if notification.reason == "rate_limit":
        named = _RATE_LIMITED
    if named is None or (notification.kind == "calendar" and not notification.detail):
        return frozenset()
    job = notified_job(state, notification.job_id)
    tags = sorted(job.spec.tags) if job else []
    labels = {
        "alertname": named[0],
        "severity": named[1],
        "job": "croncord",
        "cluster_id": state.cluster_id,
        "job_name": job.name if job else notification.job,
        "tags": f",{','.join(tags)}," if tags else "",
        "run": notification.run_id if notification.kind == "approval" else "",
        "node": notification.node if notification.adoption or not notification.job_id else "",
        "adoption": notification.adoption,
        "outage": notification.outage.id if notification.outage else "",
        "problem": notification.cluster_problem.key if notification.cluster_problem else "",
        "calendar": notification.calendar,
        "source": notification.git_source,
    }
    return frozenset((name, value) for name, value in labels.items() if value)


def jobs_with_alerts(state: ClusterState) -> set[str]:
    """Return the IDs of the jobs for which `job_alerts` may return an alert."""
    waiting = {run.job_id for run in state.open_runs.values() if run.awaits_approval}
    adopting = {key for key, it in ADOPTIONS.of(state).items() if it.alert}
    return {*waiting, *adopting, *jobs_that_may_have_alerts(state)}


def job_alerts(state: ClusterState, job: Job, now: datetime) -> Iterator[Notification]:
    """Yield the active alerts that the job has turned on. A deleted job has only its adoption's."""
    adoption = ADOPTIONS.of(state).get(job.id)
    if adoption is not None and adoption.alert and not is_muted(state, job):
        yield alert_notification(state, adoption, now)
    if job.id in state.jobs:
        yield from _run_alerts(state, job, now)
        yield from _approval_alerts(state, job, now)


def _run_alerts(state: ClusterState, job: Job, now: datetime) -> Iterator[Notification]:
    has_ended = state.has(Rule.PROBLEM_REPORTS) and not has_open_alert(state, job, now)
    if has_ended or is_muted(state, job):
        return
    alert_state = state.watches.get(job.id, AlertState())
    recorded = recorded_alerts(job, alert_state)
    for kind in kinds_of(job, state.notify_rule):
        if kind in recorded:
            yield Notification(
                kind="late" if kind == "too_long" else kind,  # its text needs a run or a deadline
                at=now,
                job_id=job.id,
                job=job.name,
                failures=job.failures,
                since=alert_state.since,
            )


def _approval_alerts(state: ClusterState, job: Job, now: datetime) -> Iterator[Notification]:
    if job.spec.notify.muted:
        return
    for run in state.runs_of_job(job.id):
        if run.awaits_approval:
            yield Notification(kind="approval", at=now, job_id=job.id, job=job.name, run_id=run.id)


def cluster_alerts(state: ClusterState, now: datetime) -> Iterator[Notification]:
    return (it for it in standing_alerts(state, now) if not it.job_id)
