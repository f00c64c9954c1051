"""Derives active alerts and their Alertmanager labels from the replicated state (pure).

An alert is represented by a notification that describes it.
"""

from collections.abc import Iterator
from datetime import datetime
from typing import Final

from croncord.domain.feature_level import Rule
from croncord.domain.model import Job
from croncord.domain.notifications.model import Kind, Notice, Watch
from croncord.domain.notifications.routing import kinds_of
from croncord.state.adoptions.alerts import alert_notice, notified_job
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


def is_one_off(notice: Notice) -> bool:
    """Whether a notification reports an event that leaves no condition in the state."""
    return notice.kind in ("clock", "test") or notice.reason == "rate_limit"


def labels_of(state: ClusterState, notice: Notice) -> Labels:
    """Return the labels of the alert that a notification describes; empty if it describes none."""
    named = _RATE_LIMITED if notice.reason == "rate_limit" else _NAME_AND_SEVERITY.get(notice.kind)
    if named is None or (notice.kind == "calendar" and not notice.detail):
        return frozenset()
    job = notified_job(state, notice.job_id)
    tags = sorted(job.spec.tags) if job else []
    labels = {
        "alertname": named[0],
        "severity": named[1],
        "job": "croncord",
        "cluster_id": state.cluster_id,
        "job_name": job.name if job else notice.job,
        "tags": f",{','.join(tags)}," if tags else "",
        "run": notice.run_id if notice.kind == "approval" else "",
        "node": notice.node if notice.adoption or not notice.job_id else "",
        "adoption": notice.adoption,
        "outage": notice.outage.id if notice.outage else "",
        "problem": notice.cluster_problem.key if notice.cluster_problem else "",
        "calendar": notice.calendar,
        "source": notice.git_source,
    }
    return frozenset((name, value) for name, value in labels.items() if value)


def jobs_with_alerts(state: ClusterState) -> set[str]:
    """Return the IDs of the jobs for which `job_alerts` may return an alert."""
    waiting = {run.job_id for run in state.open_runs.values() if run.awaits_approval}
    adopting = {key for key, it in ADOPTIONS.of(state).items() if it.alert}
    return {*waiting, *adopting, *jobs_that_may_have_alerts(state)}


def job_alerts(state: ClusterState, job: Job, now: datetime) -> Iterator[Notice]:
    """Yield the active alerts that the job has turned on. A deleted job has only its adoption's."""
    adoption = ADOPTIONS.of(state).get(job.id)
    if adoption is not None and adoption.alert and not is_muted(state, job):
        yield alert_notice(state, adoption, now)
    if job.id in state.jobs:
        yield from _run_alerts(state, job, now)
        yield from _approval_alerts(state, job, now)


def _run_alerts(state: ClusterState, job: Job, now: datetime) -> Iterator[Notice]:
    has_ended = state.has(Rule.PROBLEM_REPORTS) and not has_open_alert(state, job, now)
    if has_ended or is_muted(state, job):
        return
    watch = state.watches.get(job.id, Watch())
    recorded = recorded_alerts(job, watch)
    for kind in kinds_of(job, state.notify_rule):
        if kind in recorded:
            yield Notice(
                kind="late" if kind == "too_long" else kind,  # its text needs a run or a deadline
                at=now,
                job_id=job.id,
                job=job.name,
                failures=job.failures,
                since=watch.since,
            )


def _approval_alerts(state: ClusterState, job: Job, now: datetime) -> Iterator[Notice]:
    if job.spec.notify.muted:
        return
    for run in state.runs_of_job(job.id):
        if run.awaits_approval:
            yield Notice(kind="approval", at=now, job_id=job.id, job=job.name, run_id=run.id)


def cluster_alerts(state: ClusterState, now: datetime) -> Iterator[Notice]:
    return (it for it in standing_alerts(state, now) if not it.job_id)
