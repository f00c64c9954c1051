"""Derives Alertmanager's active alerts, and their labels, from the list of open problems."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Final, NamedTuple

from croncord.domain.model import Job
from croncord.domain.notifications.incidents import problem_key
from croncord.domain.notifications.model import AlertState, Kind, Notification
from croncord.domain.notifications.routing import kinds_of
from croncord.domain.runs.status import status
from croncord.operations.check_table import LASTING
from croncord.service.problems.listing import ProblemList
from croncord.service.problems.of_jobs import why_silent
from croncord.service.problems.problem import Problem, channel_alert
from croncord.state.adoptions.alerts import alert_notification, notified_job
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.failures.reading import still_failing
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS, is_from_before_upgrade
from croncord.state.notifications.incidents import standing_alerts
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
_NOTHING: Final = AlertState()
_JOB_CHECKS: Final = tuple(it.kind for it in LASTING.values() if it.scope == "job")

Labels = frozenset[tuple[str, str]]


class ActiveAlert(NamedTuple):
    notification: Notification
    """Gives it its labels."""
    problems: Sequence[Problem] = ()
    """The listed problems that it stands for. The first one describes it."""
    may_start: bool = True
    """If not, it only continues where it is firing."""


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


def cluster_alerts(state: ClusterState, now: datetime) -> Iterator[Notification]:
    alerts = standing_alerts(state, now)
    return (it for it in alerts if not it.job_id and not is_from_before_upgrade(it))


class ActiveAlerts:
    """Caches the alerts about a job's runs for as long as the list caches its problems."""

    def __init__(self, problems: ProblemList) -> None:
        self._problems = problems
        self._of_runs: dict[str, tuple[list[Problem], list[ActiveAlert]]] = {}
        self._acknowledged: dict[str, Problem] = {}
        """The acknowledged problems that are not about runs, as of the last `refresh`."""
        self._of_channels: list[Notification] = []

    def refresh(self, state: ClusterState, now: datetime) -> set[str]:
        """Begin a pass over all alerts. Return the jobs for which `of_job` may find one."""
        others = [*self._problems.of_cluster(state, now)]
        self._of_channels = [*filter(None, (channel_alert(it, now) for it in others))]
        self._acknowledged = {it.key: it for it in others if it.acknowledgment}
        listed = set(self._problems.job_ids(state))
        self._of_runs = {key: it for key, it in self._of_runs.items() if key in listed}
        waiting = {run.job_id for run in state.open_runs.values() if run.awaits_approval}
        standing = {it.job_id for it in standing_alerts(state, now) if it.job_id}
        return listed | waiting | standing

    def of_cluster(self, state: ClusterState, now: datetime) -> list[ActiveAlert]:
        return [self._standing(it) for it in (*cluster_alerts(state, now), *self._of_channels)]

    def of_job(self, state: ClusterState, job: Job, now: datetime) -> Iterator[ActiveAlert]:
        """Yield the alerts that the job has turned on. A deleted job has none about runs."""
        if job.id in state.jobs:
            yield from _approval_alerts(state, job, now)
        if is_muted(state, job):
            return
        yield from map(self._standing, _standing_alerts_of(state, job, now))
        if job.id in state.jobs:
            problems = self._problems.of_job(state, job, now)
            known = self._of_runs.get(job.id)
            if known is None or known[0] is not problems:
                known = self._of_runs[job.id] = problems, _run_alerts(state, job, problems, now)
            yield from known[1]

    def _standing(self, alert: Notification) -> ActiveAlert:
        """Such a notification describes its problem in full, except for the acknowledgment."""
        known = self._acknowledged.get(problem_key(alert))
        return ActiveAlert(alert, [known] if known else ())


def _standing_alerts_of(state: ClusterState, job: Job, now: datetime) -> Iterator[Notification]:
    adoption = ADOPTIONS.of(state).get(job.id)
    if adoption is not None and adoption.alert:
        yield alert_notification(state, adoption, now)
    for kind in _JOB_CHECKS:
        alert = CLUSTER_ALERTS.of(state).get(f"{kind}/{job.id}")
        if alert is not None and not is_from_before_upgrade(alert):
            yield alert


def _run_alerts(
    state: ClusterState, job: Job, problems: Sequence[Problem], now: datetime
) -> list[ActiveAlert]:
    """Sort a job's problems into its two alerts, for which the events `failure` and `late` stand."""
    alert_state = state.watches.get(job.id, _NOTHING)
    raised = _raised(state, job, alert_state)
    of_failures = _of_failures(state, job, raised, now)
    covered: dict[Kind, list[Problem]] = {
        kind: [it for it in problems if it.kind == "failure"] for kind in of_failures
    }
    starting = raised | {kind for kind, may_start in of_failures.items() if may_start}
    # A job that has missed its deadline because it failed has one alert.
    is_explained = "failure" in of_failures and "late" not in raised and not alert_state.deadlines
    for it in problems:
        if it.kind != "failure" and not it.is_silent:
            is_failure = it.kind == "auto_pause" or (it.kind == "deadline" and is_explained)
            kind: Kind = "failure" if is_failure else "late"
            covered.setdefault(kind, []).append(it)
            starting.add(kind)
    return [
        ActiveAlert(_brief(job, kind, found, now), found, may_start=kind in starting)
        for kind, found in covered.items()
    ]


def _raised(state: ClusterState, job: Job, alert_state: AlertState) -> set[Kind]:
    """Return the alerts to which the events of the job's last runs belong."""
    events = set(alert_state.trouble.values())
    # A missed run replaces the entry of an earlier failure.
    if "missed" in events and job.failures >= job.spec.notify.after_failures:
        events.add("failure")
    sent = (it for it in kinds_of(job, state.notify_rule) if it in events)
    return {"failure" if _NAME_AND_SEVERITY[it] == _FAILED else "late" for it in sent}


def _of_failures(
    state: ClusterState, job: Job, raised: set[Kind], now: datetime
) -> dict[Kind, bool]:
    """Return the alerts of the job's open failures, each with whether it starts without an event.

    That of an acknowledged failure does not, because it would page for something that is known.
    """
    found: dict[Kind, bool] = {}
    for it in still_failing(state, job, now):
        kind: Kind = "failure" if status(it.run).alert in ("failure", "lost") else "late"
        # A rollout alerts as a whole, and only with a warning if it tolerates the failure.
        if not why_silent(state, job, it) and (not it.group or kind in raised):
            found[kind] = found.get(kind, False) or it.acknowledgment is None
    if found and job.failures and "failure" in raised:  # the same work was missed afterward
        found.setdefault("failure", False)
    if "failure" in found and "late" not in raised:  # a later failure takes over
        found.pop("late", None)
    return found


def _brief(job: Job, kind: Kind, problems: Sequence[Problem], now: datetime) -> Notification:
    if problems:
        return Notification(
            kind=kind, at=now, job_id=job.id, job=job.name, run_id=problems[0].run_id
        )
    event: Kind = "missed" if kind == "late" else kind
    return Notification(kind=event, at=now, job_id=job.id, job=job.name)


def _approval_alerts(state: ClusterState, job: Job, now: datetime) -> Iterator[ActiveAlert]:
    if job.spec.notify.muted:
        return
    for run in state.runs_of_job(job.id):
        if run.awaits_approval:
            yield ActiveAlert(
                Notification(kind="approval", at=now, job_id=job.id, job=job.name, run_id=run.id)
            )
