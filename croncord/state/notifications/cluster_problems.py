# Replicated state: CONTRIBUTING.md says how to change it.
"""Alerts about problems that only the leader can derive, such as certificates that expire.

They are stored so that every channel gets each once, and so that they outlast their node's reports.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from croncord.domain.notifications.model import ClusterProblem, Notification
from croncord.state.command import Event, LeaderCommand
from croncord.state.notifications.outbox import notify_cluster
from croncord.state.state import ClusterState, FeatureTable, Outcome

CLUSTER_ALERTS = FeatureTable("cluster_alerts", Notification)
"""By problem key."""


def problem_of_node(state: ClusterState, kind: str, node: str) -> ClusterProblem | None:
    """Return what the node reported earlier. After a restart, it repeats that until it knows more."""
    alert = CLUSTER_ALERTS.of(state).get(kind)
    problem = alert.cluster_problem if alert else None
    return problem if problem and node in problem.subjects else None


class SetClusterProblem(LeaderCommand[None], frozen=True, kw_only=True, tag="SetClusterProblem"):
    """Open, update or end a problem. An update notifies only if the stage has changed."""

    needs_level = 6

    problem: ClusterProblem
    has_ended: bool = False

    def apply(self, state: ClusterState) -> Outcome[None]:
        alerts, problem = CLUSTER_ALERTS.of(state), self.problem
        known = alerts.get(problem.key)
        since = known.since if known else self.at
        alert = Notification(
            kind="cluster_problem", at=self.at, since=since, cluster_problem=problem
        )
        if self.has_ended:
            if alerts.pop(problem.key, None):
                end = replace(alert, kind="cluster_recovery")
                notify_cluster(state, end, f"{problem.key}/end", self.at)
            return Outcome()
        alerts[problem.key] = alert
        if not (known and known.cluster_problem and known.cluster_problem.stage == problem.stage):
            notify_cluster(state, alert, problem.key, self.at)
        return Outcome()

    def events(self, outcome: Outcome) -> Iterable[Event]:
        return [{"kind": "cluster", "change": "problem"}]
