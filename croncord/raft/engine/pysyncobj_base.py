"""Adapter that gives public names to pysyncobj's private members (`_SyncObj__…`).

pysyncobj drives the roles, the tick and the log. Each mixin in this package replaces one of its
steps by overriding the methods below. Omitting a mixin restores pysyncobj's behavior, which the
tests use to show why the mixin is needed.

Name-mangled members are not a stable interface, so the version is pinned and checked on import.
"""
# ruff: noqa: N802 - the names that are overridden are pysyncobj's

import _socket
import math
import socket
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple, Protocol

from pysyncobj import SyncObj, SyncObjConf, syncobj
from pysyncobj.node import Node
from pysyncobj.version import VERSION

from croncord.errors import CronCordError
from croncord.raft.entrylog import EntryLog
from croncord.raft.snapshotfile import SnapshotStore


class TargetedEntries(NamedTuple):
    """A range of the leader's own entries that only one other node is waiting to act on."""

    node: str
    after: int
    last: int


class StateMachine(Protocol):
    """The state machine. Receives committed entries in order, each once per process."""

    def committed(self, index: int, term: int, entry: bytes) -> None:
        """Receive the entry at `index`. Must not fail or block."""

    def snapshot_wanted(self) -> None:
        """Request a snapshot for a node that needs one. Called repeatedly until one exists."""

    def acceptable(self, entry: bytes) -> bool:
        """Check whether to append an entry that another node forwarded.

        False if this release cannot decode it, or if it will be resubmitted with its `FollowUp`.
        """

    def digest_announced(self, index: int, digest: str) -> None:
        """Compare the leader's state digest at `index` with the local one."""

    def restored(self, index: int, state: Any) -> None:
        """Replace the state with that of a snapshot at `index`."""


PINNED: Final = "0.3.17"
if VERSION != PINNED:
    raise ImportError(
        f"pysyncobj {VERSION} is installed, but croncord.raft overrides private methods of version {PINNED} and is "
        "unsafe with any other. To change the pinned version, review the changes to syncobj.py against every "
        "override in croncord/raft/engine, run tests/simulation with `-m slow`, and update PINNED and "
        "pyproject.toml together."
    )

# Undo pysyncobj's Windows replacement of this function, which it installs on every platform.
socket.inet_ntop = _socket.inet_ntop

FOLLOWER: Final = 0
CANDIDATE: Final = 1
LEADER: Final = 2

REGULAR: Final = b"\x00"
NO_OP: Final = b"\x01"
MEMBERSHIP: Final = b"\x02"

Message = dict[str, Any]


class Halted(CronCordError):
    """The node must stop, because continuing could lose or fabricate committed entries."""

    kind = "halted"
    title = "Consensus halted"


class PySyncObjBase(SyncObj):  # type: ignore[misc]  # pysyncobj ships no types
    """The engine without overrides: pysyncobj's behavior with public names and no pickle."""

    def __init__(
        self,
        me: Node | None,
        peers: Iterable[Node],
        *,
        conf: SyncObjConf,
        log: EntryLog,
        machine: StateMachine,
        transport: Any,
        snapshots: SnapshotStore,
    ) -> None:
        self.machine = machine
        self.snapshots = snapshots
        self.transport = transport
        self.last_contact = 0.0
        """Time of the last message from a live leader, on the engine's clock."""
        self.awaited_index = 0
        """Leader only: the newest entry that another node acts on as soon as it is committed."""
        self.errand: TargetedEntries | None = None
        self.heartbeat_due_at = 0.0  # pysyncobj's constructor reads every property
        self.prepare()
        super().__init__(me, list(peers), conf, nodeClass=Node, transport=transport)
        self.election_deadline = self.now() + self.election_timeout()
        """Time at which this node starts an election, unless a leader contacts it first."""
        # Disable pysyncobj's own election timer, which reads the clock again and would request
        # votes by itself.
        self._SyncObj__raftElectionDeadline = math.inf
        self._SyncObj__raftLog = log
        self._SyncObj__needLoadDumpFile = False
        if not log.entries:
            log.add(NO_OP, 1, 0)
        self.recover()

    def prepare(self) -> None:
        """Initialize a mixin's fields. Called before pysyncobj's constructor."""

    def recover(self) -> None:
        """Restore the term, vote and commit index from the log."""
        self._SyncObj__raftCurrentTerm = max(self.log.term, self.log.entries[-1][2])
        self._SyncObj__votedForNodeId = self.log.vote
        self._SyncObj__raftCommitIndex = min(self.log.commit, self.log.last_index)
        self.log.sync()

    # Public names for pysyncobj's state

    @property
    def log(self) -> EntryLog:
        log: EntryLog = self._SyncObj__raftLog
        return log

    @property
    def me(self) -> Node | None:
        """This node, or None on an observer."""
        return self._SyncObj__selfNode

    @property
    def peers(self) -> set[Node]:
        """The other voters."""
        peers: set[Node] = self._SyncObj__otherNodes
        return peers

    @property
    def observers(self) -> set[Node]:
        """Connected nodes that receive the log and never vote."""
        observers: set[Node] = self._SyncObj__readonlyNodes
        return observers

    @property
    def connected(self) -> set[Node]:
        """Nodes with a working connection."""
        connected: set[Node] = self._SyncObj__connectedNodes
        return connected

    @property
    def role(self) -> int:
        role: int = self._SyncObj__raftState
        return role

    @role.setter
    def role(self, role: int) -> None:
        self._SyncObj__setState(role)

    @property
    def term(self) -> int:
        term: int = self._SyncObj__raftCurrentTerm
        return term

    @property
    def voted_for(self) -> str | None:
        voted: str | None = self._SyncObj__votedForNodeId
        return voted

    @property
    def leader(self) -> Node | None:
        """The leader of the current term, if known."""
        return self._SyncObj__raftLeader

    @leader.setter
    def leader(self, leader: Node | None) -> None:
        self._SyncObj__raftLeader = leader

    @property
    def commit_index(self) -> int:
        index: int = self._SyncObj__raftCommitIndex
        return index

    @commit_index.setter
    def commit_index(self, index: int) -> None:
        self._SyncObj__raftCommitIndex = index
        self.log.setRaftCommitIndex(index)

    @property
    def applied_index(self) -> int:
        """The newest index that was passed to the state machine."""
        index: int = self._SyncObj__raftLastApplied
        return index

    @applied_index.setter
    def applied_index(self, index: int) -> None:
        self._SyncObj__raftLastApplied = index

    @property
    def no_op_index(self) -> int | None:
        """Index of the no-op that starts this leader's term."""
        index: int | None = self._SyncObj__noopIDx
        return index

    @property
    def next_index(self) -> dict[Node, int]:
        """Per node, the next entry to send."""
        table: dict[Node, int] = self._SyncObj__raftNextIndex
        return table

    @property
    def match_index(self) -> dict[Node, int]:
        """Per node, the newest entry that is known to be on its disk."""
        table: dict[Node, int] = self._SyncObj__raftMatchIndex
        return table

    @property
    def last_response(self) -> dict[Node, float]:
        """Per node, the time of its last response to this leader."""
        table: dict[Node, float] = self._SyncObj__lastResponseTime
        return table

    @property
    def change_index(self) -> int | None:
        """Index of the membership change that is not committed yet."""
        index: int | None = self._SyncObj__changeClusterIDx
        return index

    @change_index.setter
    def change_index(self, index: int | None) -> None:
        self._SyncObj__changeClusterIDx = index

    @property
    def heartbeat_due_at(self) -> float:
        """Leader only: the first tick after this time sends a heartbeat."""
        at: float = self._SyncObj__newAppendEntriesTime
        return at

    @heartbeat_due_at.setter
    def heartbeat_due_at(self, at: float) -> None:
        self._SyncObj__newAppendEntriesTime = at

    def now(self) -> float:
        """Read the engine's monotonic clock, in seconds."""
        now: float = syncobj.monotonicTime()
        return now

    def election_timeout(self) -> float:
        """Return a fresh random election timeout, in seconds."""
        seconds: float = self._SyncObj__generateRaftTimeout()
        return seconds

    def set_term(self, term: int, vote: str | None = None) -> None:
        """Durably enter a term, optionally with a vote."""
        self._SyncObj__setCurrentTerm(term, vote)

    def step_down(self, term: int, vote: str | None = None) -> None:
        """Become a follower in a newer term whose leader is not known yet."""
        self.role = FOLLOWER
        self.leader = None
        self.set_term(term, vote)

    def send(self, node: Node, message: Message) -> None:
        """Send a message to a connected node. Undeliverable messages are dropped."""
        self.transport.send(node, message)

    def majority(self, count: int) -> bool:
        """Check whether `count` voters, including this node, form a quorum."""
        return count * 2 > len(self.peers) + 1

    # Steps that the mixins override

    def tick(self, timeout: float) -> None:
        """Run one round: elections, commit, apply, send, then poll the network."""
        super()._onTick(timeout)

    def on_message(self, node: Node, message: Message) -> None:
        super()._SyncObj__onMessageReceived(node, message)

    def send_appends(self) -> None:
        """Send each node its missing entries or a heartbeat. Leader only."""
        super()._SyncObj__sendAppendEntries()

    def hand_over(self) -> bool:
        """Pass committed entries to the state machine."""
        return bool(super()._SyncObj__applyLogEntries())

    def take_commands(self) -> None:
        """Append or forward the commands proposed on this node."""
        super()._checkCommandsToApply()

    def become_leader(self) -> None:
        """Reset the replication progress of the other nodes and append a no-op."""
        super()._SyncObj__onBecomeLeader()

    def leader_changed(self) -> None:
        super()._SyncObj__onLeaderChanged()

    def change_cluster(self, request: list[Any]) -> bool:
        """Accept or reject a membership change. Leader only."""
        return bool(super()._SyncObj__changeCluster(request))

    def do_change(self, request: list[Any], *, reverse: bool = False) -> bool:
        """Apply or revert a membership change."""
        return bool(super()._SyncObj__doChangeCluster(request, reverse))

    def compact(self) -> None:
        """Drop entries that a snapshot covers."""
        super()._SyncObj__tryLogCompaction()

    def connected_to(self, node: Node) -> None:
        super()._SyncObj__onNodeConnected(node)

    def disconnected_from(self, node: Node) -> None:
        super()._SyncObj__onNodeDisconnected(node)

    def parse_change(self, command: bytes) -> list[Any] | None:
        """Decode a membership entry, or return None for other entries."""
        raise NotImplementedError

    # pysyncobj's methods, routed to the steps above

    def _onTick(self, timeToWait: float = 0.0) -> None:  # noqa: N803 - pysyncobj's
        self.tick(timeToWait)

    def _SyncObj__onMessageReceived(self, node: Node, message: Message) -> None:
        self.on_message(node, message)

    def _SyncObj__sendAppendEntries(self) -> None:
        self.send_appends()

    def _SyncObj__applyLogEntries(self) -> bool:
        return self.hand_over()

    def _checkCommandsToApply(self) -> None:
        self.take_commands()

    def _SyncObj__onBecomeLeader(self) -> None:
        self.become_leader()

    def _SyncObj__onLeaderChanged(self) -> None:
        self.leader_changed()

    def _SyncObj__changeCluster(self, request: list[Any]) -> bool:
        return self.change_cluster(request)

    def _SyncObj__doChangeCluster(self, request: list[Any], reverse: bool = False) -> bool:  # noqa: FBT001, FBT002 - pysyncobj's
        return self.do_change(request, reverse=reverse)

    def _SyncObj__tryLogCompaction(self) -> None:
        self.compact()

    def _SyncObj__onNodeConnected(self, node: Node) -> None:
        self.connected_to(node)

    def _SyncObj__onNodeDisconnected(self, node: Node) -> None:
        self.disconnected_from(node)

    def _SyncObj__parseChangeClusterRequest(self, command: bytes) -> list[Any] | None:
        return self.parse_change(command)

    def _SyncObj__doApplyCommand(self, command: bytes) -> None:
        """Pass opaque bytes to the state machine instead of unpickling a call (scenario s14)."""
        entry = self.log.at(self.applied_index + 1)
        if command[:1] == REGULAR and entry is not None:
            self.machine.committed(entry[1], entry[2], command[1:])


class HookedPoller:
    """Wraps pysyncobj's poller with hooks that run before and after each poll."""

    def __init__(self, poller: Any, before: Callable[[], bool], after: Callable[[], None]) -> None:
        self._poller = poller
        self._before = before
        self._after = after

    def subscribe(self, descriptor: int, callback: Any, events: int) -> None:
        self._poller.subscribe(descriptor, callback, events)

    def unsubscribe(self, descriptor: int) -> None:
        self._poller.unsubscribe(descriptor)

    def poll(self, timeout: float) -> None:
        """Poll the network, without blocking if the `before` hook reports pending work."""
        self._poller.poll(0.0 if self._before() else timeout)
        self._after()
