"""Cluster status and node management."""

import asyncio
import hashlib
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple, TypeVar

import msgspec

from croncord import __version__
from croncord.domain.divergence import superseded_check
from croncord.domain.health import BEFORE_HEALTH, Health
from croncord.domain.notifications.delay_alert import WINDOW_MINUTES
from croncord.errors import Conflict, FieldError, Forbidden, Invalid, NoLeader, NotFound
from croncord.operations import INDEFINITELY, Input, QuietBody, ReadInput
from croncord.operations.cluster import (
    GET_CLUSTER,
    PAUSE_CLUSTER,
    RESUME_CLUSTER,
    TRANSFER_LEADER,
    ClusterDelay,
    ClusterFacts,
    ClusterPause,
    ClusterView,
    Leader,
    Paused,
)
from croncord.operations.health_checks import LAG_WARNING_SECONDS, judge
from croncord.operations.nodes import (
    DRAIN_NODE,
    GET_NODE,
    LIST_NODES,
    SET_LOG_LEVEL,
    UNDRAIN_NODE,
    AwaitedNode,
    LogLevelChange,
    NodeList,
    NodeQuery,
    NodeRef,
    NodesQuery,
    NodeView,
)
from croncord.protocol.peer_status import PeerAnswer, PeerStatus
from croncord.protocol.peers import Peers
from croncord.protocol.vitals import NodeReport
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_all, sees_job_id, visible_job_ids
from croncord.service.cluster.backlog import backlog
from croncord.service.cluster.feature_level import level_view
from croncord.service.cluster.node_filter import ALL_NODES, NodeFilter
from croncord.service.cluster.node_views import NodeWatch
from croncord.service.implements import implements
from croncord.service.jobs.pauses import end_time
from croncord.service.lookup import open_runs_of
from croncord.service.problems.summary import counts_by_kind, failing_jobs, title
from croncord.service.runs.overdue import stranded_runs
from croncord.service.state_client import StateClient
from croncord.state.cluster.nodes import DrainNode, SetLogLevel
from croncord.state.cluster.settings import PauseCluster
from croncord.state.port import ReplicaStatus
from croncord.state.quiet.table import CLUSTER, pause_details
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_or_none

LAG_MAX = 1000
"""Maximum lag in Raft log entries at which a node still counts as caught up."""
_DRAIN_BATCH_SIZE = 32
_View = TypeVar("_View", NodeView, AwaitedNode)


def cluster_delay(state: ClusterState, now: datetime) -> ClusterDelay:
    delays = state.cluster_delays
    return ClusterDelay(
        minutes=len(delays.recent(now)),
        window_minutes=WINDOW_MINUTES,
        alerted_at=iso_or_none(delays.alerted_at) if delays.alerted_at else None,
    )


def _superseded_by(status: ReplicaStatus) -> str:
    return status.superseded_by.name if status.superseded_by else ""


def _why_no_leader(status: ReplicaStatus) -> str:
    if leader := _superseded_by(status):
        return superseded_check(status.name, leader).message
    return status.refusal or "no known leader"


class Freshness(NamedTuple):
    """The leader that this node knows, and the age of its local state."""

    node: str
    leader: str | None
    has_leader: bool
    stale_seconds: float


class Peer(NamedTuple):
    name: str
    http: str
    up: bool


class ClusterService:
    """Reports cluster status and manages nodes."""

    def __init__(
        self,
        state_client: StateClient,
        name: str,
        node_reports: Callable[[], Sequence[NodeReport]],
        peers: Peers | None,
        answers: Callable[[], Mapping[str, PeerAnswer]] = dict,
    ) -> None:
        """`answers` returns the peer statuses that this node polls while it has no leader."""
        self._state_client = state_client
        self._name = name
        self._peers = peers
        self._node_reports = node_reports
        self._watch = NodeWatch(state_client, name, node_reports, answers)
        self.is_stopping = False
        """Whether this node waits for its runs in order to shut down."""

    @implements(GET_CLUSTER)
    async def show(self, caller: Caller, given: ReadInput) -> ClusterView:
        """Return the cluster status, with all nodes and the health checks."""
        caller.require("viewer")
        await self._state_client.read(stale=bool(given.stale))
        await self._state_client.problem_index.refresh()
        facts = self.facts(caller)
        return ClusterView(**msgspec.structs.asdict(facts), health=judge(facts))

    def health(self, caller: Caller | None = None) -> Health:
        """Return the cluster health visible to the caller (None sees all). Does not block."""
        return judge(self.facts(caller))

    def facts(self, caller: Caller | None = None) -> ClusterFacts:
        """Return what the health checks read. Does not block."""
        state = self._state_client.state
        status = self._state_client.replica.status()
        voters = len(status.members) or 1
        majority = voters // 2 + 1
        visible_ids = None if caller is None else visible_job_ids(state, caller)
        problems = self._state_client.problem_index.visible(caller)
        return ClusterFacts(
            cluster_id=state.cluster_id,
            node=self._name,
            leader=status.leader,
            term=status.term,
            commit_index=status.commit_index,
            applied_index=status.applied_index,
            quorum=status.has_quorum,
            voters=voters,
            majority=majority,
            survives=voters - majority,
            paused=state.paused,
            paused_until=iso_or_none(pause_details(state, CLUSTER).until),
            pause_note=pause_details(state, CLUSTER).note,
            jobs=len(state.jobs if visible_ids is None else visible_ids),
            open_runs=len(open_runs_of(state, visible_ids)),
            digest=hashlib.sha256(state.digest().encode()).hexdigest(),
            catch_up=[
                job
                for job in backlog(state, self._state_client.now())
                if caller is None or sees_job_id(state, caller, job.job_id)
            ],
            troubled_jobs=failing_jobs(state, caller, self._state_client.now()),
            problems=counts_by_kind(problems),
            problems_title=title(problems),
            stranded_runs=stranded_runs(self._state_client, caller, self._node_reports()),
            delay=cluster_delay(state, self._state_client.now()),
            nodes=self._as_seen_by(caller, self._watch.views()),
            awaited_nodes=self._awaited(caller),
            version=__version__,
            level=level_view(state),
            elsewhere=self._watch.elsewhere(),
            refusal=status.refusal,
            superseded_by=_superseded_by(status),
        )

    def _awaited(self, caller: Caller | None) -> tuple[AwaitedNode, ...]:
        return tuple(self._as_seen_by(caller, self._watch.awaited()))

    def _as_seen_by(self, caller: Caller | None, nodes: list[_View]) -> list[_View]:
        """Count only the autonomous jobs that the caller can see. All callers share the views."""
        if caller is None or sees_all(caller):
            return nodes
        state = self._state_client.state
        seen = []
        for node in nodes:
            job_ids = state.delegations.of_node(node.name)
            count = sum(sees_job_id(state, caller, it) for it in job_ids)
            seen.append(msgspec.structs.replace(node, autonomous_jobs=count))
        return seen

    async def nodes(self, wanted: NodeFilter = ALL_NODES, *, stale: bool = False) -> list[NodeView]:
        """Return the matching nodes, sorted by name. Raises Invalid."""
        await self._state_client.read(stale=stale)
        return wanted.choose(self._watch.views())

    @implements(LIST_NODES)
    async def list_nodes(self, caller: Caller, given: NodesQuery) -> NodeList:
        wanted = NodeFilter(given.state, given.role, given.label, given.version, given.q)
        nodes = await self.nodes(wanted, stale=bool(given.stale))
        return NodeList(items=self._as_seen_by(caller, nodes), awaited=self._awaited(caller))

    @implements(GET_NODE)
    async def get_node(self, caller: Caller, given: NodeQuery) -> NodeView:
        node = await self.node(given.name, stale=bool(given.stale))
        return self._as_seen_by(caller, [node])[0]

    async def node(self, name: str, *, stale: bool = False) -> NodeView:
        await self._state_client.read(stale=stale)
        found = self._watch.view(name)
        if found is not None:
            return found
        hint = "List nodes with `croncord node list`."
        if awaited := next((it for it in self._watch.awaited() if it.name == name), None):
            hint = f"It has not returned since the {awaited.after}. Run `{awaited.command}`."
        raise NotFound(f"node {name[:128]!r} not found", hint=hint)

    @implements(DRAIN_NODE)
    async def drain(self, caller: Caller, given: NodeRef) -> NodeView:
        """Stop assigning runs to the node; running ones continue."""
        return await self._set_draining(caller, given.name, draining=True)

    @implements(UNDRAIN_NODE)
    async def undrain(self, caller: Caller, given: NodeRef) -> NodeView:
        return await self._set_draining(caller, given.name, draining=False)

    async def set_draining(self, caller: Caller, wanted: NodeFilter, *, draining: bool) -> int:
        """Drain or undrain the nodes that match; returns how many do. Raises Invalid."""
        caller.require("admin")
        if wanted == ALL_NODES:
            raise Invalid([FieldError("label", "specify a filter that selects the nodes")])
        nodes = await self.nodes(wanted)
        others = [node.name for node in nodes if node.draining != draining]
        for start in range(0, len(others), _DRAIN_BATCH_SIZE):
            names = others[start : start + _DRAIN_BATCH_SIZE]
            await asyncio.gather(*(self._drain(caller, name, draining=draining) for name in names))
        return len(nodes)

    @implements(SET_LOG_LEVEL)
    async def set_log_level(self, caller: Caller, given: LogLevelChange) -> NodeView:
        caller.require("admin")
        name = given.name
        wanted = given.body
        level = "" if wanted.level == "default" else wanted.level

        def command(at: datetime) -> SetLogLevel:
            seconds = wanted.for_seconds
            until = at + timedelta(seconds=seconds) if level and seconds else None
            return SetLogLevel(at=at, by=caller.name, name=name, level=level, until=until)

        await self._state_client.propose(command)
        return await self.node(name)

    @implements(PAUSE_CLUSTER)
    async def pause(self, caller: Caller, given: ClusterPause) -> Paused:
        """Stop starting runs in the whole cluster."""
        return await self._set_paused(caller, given.body, paused=True)

    @implements(RESUME_CLUSTER)
    async def resume(self, caller: Caller, _given: Input) -> Paused:
        return await self._set_paused(caller, INDEFINITELY, paused=False)

    @implements(TRANSFER_LEADER)
    async def transfer_leader(self, caller: Caller, _given: Input) -> Leader:
        """Transfer leadership to another node. Works on any member. Raises NoLeader."""
        caller.require("admin")
        status = self._state_client.replica.status()
        if status.leader != self._name:
            leader = self._state_client.state.nodes.get(status.leader or "")
            if leader is None or self._peers is None:
                raise NoLeader(
                    "the cluster has no leader",
                    hint="Wait for a leader to be elected, then try again.",
                )
            await self._peers.hand_over(leader.http)
        elif len(status.members) < 2:
            raise Conflict(
                "there is no other voter to transfer leadership to", hint="Add a node first."
            )
        else:
            await self._state_client.replica.transfer_leadership()
        await self._state_client.replica.barrier()
        return Leader(leader=self._state_client.replica.status().leader)

    def node_views(self) -> list[NodeView]:
        """Return all nodes as this node sees them, sorted by name. Does not block."""
        return self._watch.views()

    def not_serving(self) -> str:
        """Return why a load balancer should avoid this node; empty if it is ready."""
        return "this node is shutting down" if self.is_stopping else self.not_ready()

    def not_ready(self) -> str:
        """Return why this node is not a caught-up member with a leader; empty if ready."""
        status = self._state_client.replica.status()
        if status.has_old_log:
            return status.why_unconverted()
        if status.refusal or not self.freshness().has_leader:
            return _why_no_leader(status)
        own = self._watch.view(self._name)
        if status.commit_index - status.applied_index > LAG_MAX:
            return (
                f"catching up: applied {status.applied_index} of {status.commit_index} Raft log "
                "entries"
            )
        if own is not None and (own.behind_seconds or 0.0) > LAG_WARNING_SECONDS:
            return f"replication is {own.behind_seconds:.0f} s behind"
        if not status.is_settled:
            lost = "was rolled back" if status.rolled_back else "was empty at startup"
            return f"this node's data directory {lost}, so the node cannot vote in the cluster yet"
        if own is None or not self._state_client.state.cluster_id:
            return "this node has not finished joining the cluster"
        return ""

    def peer_status(self, raft: str) -> PeerStatus:
        """Return this node's status for a peer. `raft` is this node's Raft address."""
        freshness = self.freshness()
        state = self._state_client.state
        leader = state.nodes.get(freshness.leader or "")
        status = self._state_client.replica.status()
        return PeerStatus(
            name=self._name,
            cluster_id=state.cluster_id,
            raft=raft,
            leader=freshness.leader,
            leader_raft=leader.raft if leader else "",
            has_leader=freshness.has_leader,
            voters=status.members,
            applied_index=status.applied_index,
            digest=state.digest(),
            superseded_by=_superseded_by(status),
        )

    def check_peer_cluster(self, cluster_id: str) -> None:
        """Raise Forbidden if the calling node has another history, so that no stored data mixes."""
        known = {cluster_id, self._state_client.state.cluster_id} - {""}
        if len(known) > 1 or self._state_client.replica.status().superseded_by is not None:
            raise Forbidden(f"{self._name} belongs to a different cluster than the calling node")

    def status_summary(self) -> str:
        """Return a one-line status of this node and the cluster, for the process status."""
        status = self._state_client.replica.status()
        state = self._state_client.state
        if reason := self.not_ready():
            return f"not ready: {reason}; {self._voters(status)}"
        if status.leader == self._name:
            does = "this node is the leader"
        else:
            does = f"leader is {status.leader}"
        runs = len(state.runs_of_node(self._name))
        health = self.health()
        more = "" if health.verdict == "ok" else f"{BEFORE_HEALTH}{health.title}: {health.detail}"
        return f"{does}; {self._voters(status)}; active runs on this node: {runs}{more}"

    def _voters(self, status: ReplicaStatus) -> str:
        voters = set(status.members) or {self._name}
        reached = len(voters & {*status.reachable, self._name})
        return f"{reached} of {len(voters)} voters reachable"

    def freshness(self) -> Freshness:
        status = self._state_client.replica.status()
        leads = status.leader == self._name
        has_leader = status.leader is not None and (status.has_quorum or not leads)
        return Freshness(
            self._name, status.leader, has_leader, round(status.contact_age_seconds, 1)
        )

    def peers(self) -> list[Peer]:
        """Return the URL and reachability of each member. Does not block."""
        members = self._watch.views(lambda node: node.http)
        return [Peer(it.name, it.http, it.state != "down") for it in members]

    async def _set_draining(self, caller: Caller, name: str, *, draining: bool) -> NodeView:
        caller.require("admin")
        await self._drain(caller, name, draining=draining)
        return await self.node(name)

    async def _drain(self, caller: Caller, name: str, *, draining: bool) -> None:
        await self._state_client.propose(
            lambda at: DrainNode(at=at, by=caller.name, name=name, draining=draining)
        )

    async def _set_paused(self, caller: Caller, body: QuietBody, *, paused: bool) -> Paused:
        caller.require("admin")
        until = end_time(body, "UTC", self._state_client.now())
        value = await self._state_client.propose(
            lambda at: PauseCluster(
                at=at, by=caller.name, paused=paused, until=until, note=body.note
            )
        )
        return Paused(paused=value, paused_until=iso_or_none(until))
