"""Current status of all nodes, as seen by this node.

The replicated status can be stale: without a leader, no node can be marked down. A node therefore
counts as up if this node or the leader can reach it. Otherwise the view gives the cause.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import timedelta
from typing import Literal

from msgspec.structs import replace

from croncord import __version__
from croncord.clock import to_milliseconds
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import RunState
from croncord.operations.cluster import Elsewhere
from croncord.operations.nodes import AwaitedNode, NodeView, Space, return_command
from croncord.protocol.capability_faults import fault_checks
from croncord.protocol.peer_status import PeerAnswer
from croncord.protocol.vitals import NodeReport, Vitals
from croncord.service.state_client import StateClient
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.cluster.awaited import BY_RESTORE, awaited_nodes
from croncord.state.cluster.worker_orders import is_worker
from croncord.state.cluster.workers import identity_of
from croncord.state.port import ReplicaStatus
from croncord.text.timestamps import iso_or_none, iso_utc

SILENT_SECONDS = 5.0
"""Nodes report about once a second. The leader marks a node down after the same timeout."""


class NodeWatch:
    """Combines each node's replicated record, reports and reachability. Does not block."""

    def __init__(
        self,
        state_client: StateClient,
        name: str,
        node_reports: Callable[[], Sequence[NodeReport]],
        answers: Callable[[], Mapping[str, PeerAnswer]],
    ) -> None:
        """`answers` returns the peer statuses that this node polls while it has no leader."""
        self._state_client = state_client
        self._name = name
        self._node_reports = node_reports
        self._answers = answers
        self._adopted: tuple[int | None, Counter[str]] = None, Counter()
        """The digest of the adoptions, and their number by node."""
        self._idle_workers: dict[str, tuple[object, NodeView]] = {}
        """Their views, each with its inputs. Health checks read all views every few seconds."""

    def views(self, only: Callable[[Node], object] | None = None) -> list[NodeView]:
        """Return the nodes, sorted by name."""
        state = self._state_client.state
        status = self._state_client.replica.status()
        node_reports = self._node_reports()
        now = self._state_client.clock.now()
        reports_by_name = {report.vitals.name: report for report in node_reports}
        ages = {report.age_seconds for report in node_reports}
        newest_age = min(ages, default=0.0)
        seen_at = {it: iso_utc(to_milliseconds(now - timedelta(seconds=it))) for it in ages}
        adopted = self._adopted_entries()
        views = []
        for node in sorted(filter(only, self._nodes(status)), key=lambda node: node.name):
            name = node.name
            seen = reports_by_name.get(node.name)
            problem = self._problem(node, seen, status, newest_age)
            if problem and node.level < state.level and not node.joining:
                problem += (
                    f"; its release {node.version} is too old for this cluster, "
                    f"so install CronCord {__version__} on it"
                )
            if (
                seen
                and is_worker(node)
                and not (problem or node.log_level_until or state.runs_of_node(name))
            ):
                stamp = (
                    node,
                    seen.vitals,
                    seen.clock_offset_ms,
                    state.workers.stamp(name),
                    adopted.get(name),
                    len(state.delegations.of_node(name)),
                )
                known = self._idle_workers.get(name)
                if known is None or known[0] != stamp:
                    known = self._idle_workers[name] = stamp, self._view(node, seen, status, None)
                view = known[1]
            else:
                view = self._view(node, seen, status, problem)
            views.append(replace(view, last_seen=seen_at[seen.age_seconds]) if seen else view)
        for gone in self._idle_workers.keys() - reports_by_name.keys():
            del self._idle_workers[gone]
        return views

    def view(self, name: str) -> NodeView | None:
        return next(iter(self.views(lambda node: node.name == name)), None)

    def awaited(self) -> list[AwaitedNode]:
        """Return the nodes that have not returned, sorted by name."""
        state = self._state_client.state
        return [
            AwaitedNode(
                name=name,
                after="restore" if record.by == BY_RESTORE else "recovery",
                since=iso_utc(record.at),
                command=return_command(name),
                autonomous_jobs=len(state.delegations.of_node(name)),
                adopted_entries=self._adopted_entries()[name],
            )
            for name, record in awaited_nodes(state).items()
        ]

    def elsewhere(self) -> Elsewhere | None:
        """Return a peer that reports a leader, if this node has none."""
        statuses = {
            name: it.status for name, it in self._answers().items() if it.status is not None
        }
        led = {name: status.leader for name, status in statuses.items() if status.has_leader}
        if not led:
            return None
        name = min(led, key=lambda name: (led[name] is None, name))
        return Elsewhere(node=name, leader=led[name])

    def _nodes(self, status: ReplicaStatus) -> Iterable[Node]:
        """Return the registered nodes and, without a leader, also unregistered voters."""
        nodes = dict(self._state_client.state.nodes.items())
        if _has_leader(status):
            return nodes.values()
        now = self._state_client.now()
        for name in status.members:
            if name not in nodes:
                nodes[name] = Node(
                    name=name, http="", raft="", joining=True, joined_at=now, changed_at=now
                )
        return nodes.values()

    def _problem(
        self,
        node: Node,
        seen: NodeReport | None,
        status: ReplicaStatus,
        newest_age: float,
    ) -> str | None:
        """Return why a node is unreachable. `newest_age` is the newest report's age."""
        if node.name == self._name:
            return None
        unreached = status.unreached.get(node.name)
        if not _has_leader(status):
            answer = self._answers().get(node.name)
            refused = answer.problem if answer else ""
            return refused or (unreached.reason if unreached else None)
        is_late = seen is None or seen.age_seconds - newest_age > SILENT_SECONDS
        # A report from before the connection failed is out of date.
        is_older = unreached is not None and (not seen or seen.age_seconds >= unreached.seconds)
        if not is_late and not is_older:
            return None
        if unreached is not None:
            return unreached.reason
        if seen is not None:
            return f"has not reported for {seen.age_seconds:.0f} s"
        return None if node.up or node.joining else "is not reporting to the leader"

    def _view(
        self, node: Node, seen: NodeReport | None, status: ReplicaStatus, problem: str | None
    ) -> NodeView:
        state = self._state_client.state
        vitals = seen.vitals if seen else None
        runs = state.runs_of_node(node.name)
        log_level, log_level_until = self._log_level(node)
        key = identity_of(state, node.name).current if is_worker(node) else None
        view = NodeView(
            name=node.name,
            state=self._state(node, problem, vitals),
            draining=node.draining,
            problem=problem,
            role=_role(node, status),
            http=node.http,
            raft=node.raft,
            labels=node.labels,
            version=node.version,
            tzdata=node.tzdata,
            max_runs=node.max_runs,
            joined_at=iso_utc(node.joined_at),
            changed_at=iso_utc(node.changed_at),
            running_runs=sum(1 for run in runs if run.state is RunState.RUNNING),
            open_runs=len(runs),
            log_level=log_level,
            log_level_until=log_level_until,
            credential=_credential(node, has_key=key is not None),
            key_issued_at=iso_or_none(key.issued_at) if key else None,
            has_cluster_secret=_has_cluster_secret(node, vitals, has_key=key is not None),
            requested_labels=node.requested_labels,
            only_for=node.only_for,
            ephemeral_seconds=node.ephemeral_seconds,
            runs_jobs=node.runs_jobs,
            capabilities=node.capabilities,
            adopted_entries=self._adopted_entries()[node.name],
            autonomous_jobs=len(state.delegations.of_node(node.name)),
            # Only a status report has these:
            last_seen=None,
            clock_offset_ms=None,
            cpu_percent=None,
            load_1m=None,
            memory=None,
            disk=None,
            uptime_seconds=None,
            applied_index=None,
            behind_seconds=None,
            holds_cpu=None,
            groups_lack=None,
            daemon_user=None,
            checks=(),
            certificate_expires_at=None,
        )
        return _with_report(view, node, seen) if seen else view

    def _log_level(self, node: Node) -> tuple[str | None, str | None]:
        """Return the log level that an admin has set and its end, unless that has passed."""
        until = node.log_level_until
        if until is not None and until <= self._state_client.now():
            return None, None
        return node.log_level or None, iso_or_none(until)

    def _adopted_entries(self) -> Counter[str]:
        table = ADOPTIONS.of(self._state_client.state)
        if self._adopted[0] != table.digest:
            self._adopted = table.digest, Counter(it.node for it in table.values() if it.is_owned)
        return self._adopted[1]

    def _state(self, node: Node, problem: str | None, vitals: Vitals | None) -> str:
        answer = self._answers().get(node.name)
        if problem is not None and (answer is None or answer.status is None):
            return "down"
        if node.joining or (vitals is not None and not vitals.counts):
            return "joining"
        return "draining" if node.draining else "up"


def _with_report(view: NodeView, node: Node, report: NodeReport) -> NodeView:
    """Add a status report, except its age: the view of an idle worker is reused."""
    vitals = report.vitals
    is_member = not is_worker(node)  # a worker has no replica that could be behind
    return replace(
        view,
        clock_offset_ms=report.clock_offset_ms,
        cpu_percent=vitals.cpu_percent,
        load_1m=vitals.load_1m,
        memory=_space(vitals.memory_bytes, vitals.memory_total_bytes),
        disk=_space(vitals.disk_bytes, vitals.disk_total_bytes),
        uptime_seconds=vitals.uptime_seconds,
        applied_index=vitals.applied_index if is_member else None,
        behind_seconds=round(report.behind_seconds, 1) if is_member else None,
        holds_cpu=vitals.holds_cpu,
        groups_lack=vitals.groups_lack,
        daemon_user=vitals.daemon_user or None,
        checks=(*vitals.checks, *fault_checks(vitals.faults)),
        keeps_backups=vitals.keeps_backups,
        backup_at=iso_or_none(vitals.backup_at),
        certificate_expires_at=iso_or_none(vitals.certificate_expires_at),
        certificate_fingerprint=vitals.certificate_fingerprint,
    )


def _credential(node: Node, *, has_key: bool) -> Literal["key", "cluster_secret"] | None:
    if not is_worker(node):
        return None
    return "key" if has_key else "cluster_secret"


def _has_cluster_secret(node: Node, vitals: Vitals | None, *, has_key: bool) -> bool | None:
    if not is_worker(node):
        return None
    if not has_key:
        return True
    return vitals.has_cluster_secret if vitals else None


def _has_leader(status: ReplicaStatus) -> bool:
    return status.leader is not None and status.has_quorum


def _role(node: Node, status: ReplicaStatus) -> str:
    """Return the node's current Raft role. A member that does not vote is an observer."""
    if is_worker(node):
        return "worker"
    if node.name == status.leader:
        return "leader"
    return "follower" if node.name in status.members else "observer"


def _space(used: int, total: int) -> Space | None:
    """Return None for a file system that reports no size, as some FUSE mounts do."""
    return Space(used_bytes=used, total_bytes=total) if total else None
