# Replicated state: CONTRIBUTING.md says how to change it.
"""Alerts for nodes that stay down, and their recoveries.

The leader decides when; see `croncord.features.notifications.alerts.node_outages`. The table makes
sure that a node is in at most one open alert, whatever leaders repeat.
"""

from msgspec.structs import replace

from croncord.domain.node_model import Node
from croncord.domain.notifications.model import AUTONOMOUS, Notification, Outage
from croncord.domain.runs.record import run_id
from croncord.state.command import LeaderCommand
from croncord.state.notifications.outbox import notify_cluster
from croncord.state.state import ClusterState, FeatureTable, Outcome

NODE_ALERTS = FeatureTable("node_alerts", Notification)
"""The open alerts by `Outage.id`, each with the nodes that have had no recovery yet."""


def _is_missing(node: Node) -> bool:
    """Whether a node is down although the cluster expects it to run."""
    return not (node.up or node.draining or node.joining or node.ephemeral_seconds)


def is_down(state: ClusterState, name: str) -> bool:
    """Whether the alert for a node still applies. Draining a dead node does not end it."""
    node = state.nodes.get(name)
    return node is not None and not node.up


def open_outages(state: ClusterState) -> list[Outage]:
    return [it.outage for it in NODE_ALERTS.of(state).values() if it.outage]


def unreported_nodes(state: ClusterState) -> dict[str, Node]:
    """Return the missing nodes that are in no open alert, by name."""
    reported = {name for outage in open_outages(state) for name in outage.nodes}
    return {
        name: it for name, it in state.nodes.items() if _is_missing(it) and name not in reported
    }


class RaiseNodeAlert(LeaderCommand[None], frozen=True, kw_only=True, tag="RaiseNodeAlert"):
    """Open one alert for those of the nodes that are still missing and have none."""

    nodes: tuple[str, ...]
    jobs: tuple[str, ...] = ()
    """The names of the first jobs that no other node can run."""
    more_jobs: int = 0

    def apply(self, state: ClusterState) -> Outcome[None]:
        unreported = unreported_nodes(state)
        names = tuple(sorted(unreported.keys() & self.nodes))
        if not names:
            return Outcome(None)
        outage = Outage(
            id=run_id("cluster", self.at, "node_down", names[0]),
            nodes=names,
            jobs=self.jobs,
            more_jobs=self.more_jobs,
        )
        alert = NODE_ALERTS.of(state)[outage.id] = Notification(
            kind="node_down",
            at=self.at,
            node=names[0] if len(names) == 1 else "",
            since=min(unreported[name].changed_at for name in names),
            outage=outage,
            reason=AUTONOMOUS if any(map(state.delegations.of_node, names)) else "",
        )
        notify_cluster(state, alert, outage.id, self.at)
        return Outcome(None)


class RecoverNodes(LeaderCommand[None], frozen=True, kw_only=True, tag="RecoverNodes"):
    """Send one recovery for the nodes of an alert that are up again or were removed."""

    outage_id: str

    def apply(self, state: ClusterState) -> Outcome[None]:
        alerts = NODE_ALERTS.of(state)
        alert = alerts.get(self.outage_id)
        if alert is None or alert.outage is None:
            return Outcome(None)
        outage = alert.outage
        down = tuple(name for name in outage.nodes if is_down(state, name))
        ended = sorted(set(outage.nodes).difference(down))
        if not ended:
            return Outcome(None)
        if down:
            alerts[outage.id] = replace(alert, outage=replace(outage, nodes=down))
        else:
            del alerts[outage.id]
        recovered = Outage(
            id=outage.id,
            nodes=tuple(name for name in ended if name in state.nodes),
            removed=tuple(name for name in ended if name not in state.nodes),
        )
        recovery = replace(alert, kind="node_up", at=self.at, outage=recovered, still=len(down))
        notify_cluster(state, recovery, f"{outage.id}:{ended[0]}", self.at)
        return Outcome(None)
