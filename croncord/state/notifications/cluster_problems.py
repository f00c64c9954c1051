# Replicated state: CONTRIBUTING.md says how to change it.
"""Alerts about problems that only the leader can derive, such as certificates that expire.

They are stored so that every channel gets each once, and so that they outlast their node's reports.
"""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from croncord.domain.model import Instant
from croncord.domain.notifications.model import ClusterProblem, Notification
from croncord.state.command import Event, LeaderCommand
from croncord.state.notifications.outbox import is_muted, notify_cluster, notify_job
from croncord.state.state import ClusterState, FeatureTable, Outcome

CLUSTER_ALERTS = FeatureTable("cluster_alerts", Notification)
"""By problem key."""
CHECKED_SINCE = FeatureTable("checked_since", Instant)
"""Under the empty key, when a converted cluster with jobs began to alert on lasting checks."""
BEFORE_UPGRADE: Final = "before upgrade"
"""The stage of a job's problem that was there by then. It is listed, but alerts nobody."""


def is_from_before_upgrade(alert: Notification) -> bool:
    return alert.cluster_problem is not None and alert.cluster_problem.stage == BEFORE_UPGRADE


def problem_of_node(state: ClusterState, kind: str, node: str) -> ClusterProblem | None:
    """Return what the node reported earlier. After a restart, it repeats that until it knows more."""
    alert = CLUSTER_ALERTS.of(state).get(kind)
    problem = alert.cluster_problem if alert else None
    return problem if problem and node in problem.subjects else None


class SetClusterProblem(LeaderCommand[None], frozen=True, kw_only=True, tag="SetClusterProblem"):
    """Open, update or end a problem. An update notifies only if the stage has changed."""

    problem: ClusterProblem
    has_ended: bool = False

    def apply(self, state: ClusterState) -> Outcome[None]:
        alerts = CLUSTER_ALERTS.of(state)
        problem = self.problem
        known = alerts.get(problem.key)
        since = known.since if known else self.at
        alert = Notification(
            kind="cluster_problem",
            at=self.at,
            job_id=problem.job_id,
            job=problem.name if problem.job_id else "",
            since=since,
            cluster_problem=problem,
        )
        if self.has_ended:
            if alerts.pop(problem.key, None):
                _notify(state, replace(alert, kind="cluster_recovery"), f"{problem.key}/end")
            return Outcome()
        alerts[problem.key] = alert
        if not (known and known.cluster_problem and known.cluster_problem.stage == problem.stage):
            _notify(state, alert, problem.key)
        return Outcome()

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [{"kind": "cluster", "change": "problem"}]


def _notify(state: ClusterState, notification: Notification, key: str) -> None:
    if is_from_before_upgrade(notification):
        return
    if not notification.job_id:
        notify_cluster(state, notification, key, notification.at)
    elif (job := state.job_or_deleted(notification.job_id)) and not is_muted(state, job):
        notify_job(state, job, notification, notification.at)
