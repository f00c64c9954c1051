"""The interface for reading, changing and watching the replicated state.

All methods are called on the event loop thread. `ClusterState` changes only on that thread, between
awaits, so a function that does not await sees a consistent state.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Literal, Protocol

import msgspec

from croncord.domain.feature_level import FIRST_RELEASES, LEVEL, OLDEST_LEVEL
from croncord.state.command import Command
from croncord.state.runs.manual import TriggerRun
from croncord.state.state import ClusterState, Outcome, R_co

AWAITED_CONVERSION = (
    f"the cluster's data is from below feature level {OLDEST_LEVEL}, and is converted as soon as a "
    f"majority of the members runs CronCord {FIRST_RELEASES[LEVEL]} or later"
)


class DisconnectedNode(msgspec.Struct, frozen=True):
    """A node to which this one has no Raft connection."""

    reason: str
    """A phrase that follows the node's name, such as `does not answer`."""
    seconds: float
    """Time since the last connection, or since the first attempt."""


class RefusedCopy(msgspec.Struct, frozen=True):
    """A second process that tried to connect with the data of a running member."""

    origin: str
    """The IP address that it connected from, and the Raft address that it advertised."""
    seconds: float
    """Time since it was last rejected."""


class RaftPeer(msgspec.Struct, frozen=True):
    name: str
    address: str


class ReplicaStatus(msgspec.Struct, frozen=True, kw_only=True):
    """This node's view of the Raft group."""

    name: str
    role: Literal["leader", "follower", "candidate", "observer"]
    leader: str | None
    """The leader's name, or None if no reachable leader is known."""
    term: int
    commit_index: int
    applied_index: int
    has_quorum: bool
    """On the leader: a quorum responded within an election timeout. Elsewhere: a leader is
    known."""
    contact_age_seconds: float
    """Since this node last heard from a leader, or as the leader from a quorum."""
    members: tuple[str, ...]
    reachable: tuple[str, ...]
    """Members this node has a working Raft connection to, itself included."""
    unreached: Mapping[str, DisconnectedNode] = {}
    """Nodes that it has tried to reach and has no connection to, by name."""
    refused_copies: Mapping[str, RefusedCopy] = {}
    """Copies of other members that this node has refused, by name."""
    learners: tuple[str, ...] = ()
    """On the leader: nodes that receive the log and do not vote."""
    disk: str = ""
    """ID of this node's disk. It changes when the node is wiped."""
    is_settled: bool = True
    """False on a voter with an empty or wiped disk, until it may vote and count toward the
    quorum."""
    rolled_back: bool = False
    """Whether this node's disk was rolled back, for example by restoring a disk snapshot. It stays
    true until the process exits; `is_settled` shows when the node has recovered."""
    is_expelled: bool = False
    """Whether other nodes reported that this node's disk was permanently removed."""
    foreign_nodes: tuple[str, ...] = ()
    """Nodes of other clusters whose Raft connections this node has refused in the last seconds."""
    unproven_host: str = ""
    """On a single node: a host that keeps connecting with another cluster secret or CA."""
    superseded_by: RaftPeer | None = None
    """The leader of a cluster that has this node as a member, if this node's data is that of a
    separate single-node cluster. The node does not participate in either until it restarts."""
    refusal: str = ""
    """Why this node's disk currently rejects writes. The node does not participate until that
    ends."""
    has_old_log: bool = False
    """Whether its log is from an earlier release and not converted yet. Its state is then empty."""

    def why_unconverted(self) -> str:
        """Say what a node with an old log waits for."""
        missing = sorted(set(self.members) - set(self.reachable))
        if not missing:
            return AWAITED_CONVERSION
        return f"{AWAITED_CONVERSION} (not upgraded or not running: {', '.join(missing)})"

    @property
    def counts(self) -> bool:
        """Whether this node may vote and acknowledge, if it is a voter."""
        return self.is_settled and not self.refusal


AppliedListener = Callable[[int, Command, Outcome], None]
"""Called after each applied command, in order, with its index, the command and its outcome."""


FollowUpPlanner = Callable[[TriggerRun], Sequence[Command]]
"""Returns the commands that would be proposed as soon as a manual run is committed."""


def no_follow_ups(_asked: TriggerRun) -> Sequence[Command]:
    """Return no follow-up commands."""
    return ()


async def nothing_to_wait_for() -> None:
    """Return immediately: the Raft log may be compacted at any time."""


class ReplicatedState(Protocol):
    """The part of the replicated state interface that a node needs to execute runs."""

    @property
    def state(self) -> ClusterState:
        """The state as of `status().applied_index`. Read only."""

    def status(self) -> ReplicaStatus:
        """Return a cheap snapshot of roles and indexes."""

    async def propose(
        self,
        command: Command[R_co],
        *,
        timeout_seconds: float = 5.0,
        request_id: bytes | None = None,
    ) -> Outcome[R_co]:
        """Commit the command, wait until this node has applied it, and return its outcome.

        Works on any node; followers forward it to the leader. A `request_id` (16 bytes) is applied
        only once, and repeats get the first outcome without its run records.

        Raises NeedsUpgrade if the command requires a higher feature level, NoLeader if it was
        definitely not sent, and OutcomeUnknown if it may still be applied.
        """

    async def barrier(self, *, timeout_seconds: float = 5.0) -> None:
        """Wait until this node has applied all that was committed when this was called.

        A read after it is linearizable. Raises NoLeader.
        """

    def subscribe(self, listener: Callable[..., None]) -> Callable[[], None]:
        """Call the listener after each change. Return an unsubscribe function."""

    def on_restored(self, listener: Callable[[], None], /) -> Callable[[], None]:
        """Call the listener when a snapshot replaces the state. Return an unsubscribe function.

        This node never sees the run records that the skipped commands finalized.
        """


class Replica(ReplicatedState, Protocol):
    """A member's full copy of the replicated state."""

    def stored_outcome(self, request_id: bytes, command_type: type[Command[R_co]]) -> Outcome[R_co]:
        """Return the outcome of an applied request. Raises OutcomeUnknown."""

    def applied_variant(self, request_id: bytes) -> bytes | None:
        """Return the request ID or its variant, if one was applied; see `requests.with_content`."""

    def own_term(self) -> int:
        """Return the term if this node leads and can decide from its local state, else 0.

        Pass it to `propose` as `own_term`. The command then commits only if this node still leads,
        which saves the round trip that confirms leadership.
        """

    async def propose(
        self,
        command: Command[R_co],
        *,
        timeout_seconds: float = 5.0,
        request_id: bytes | None = None,
        own_term: int = 0,
    ) -> Outcome[R_co]:
        """Propose as in `ReplicatedState`. Raises LeaderChanged if it cannot commit in `own_term`."""

    def subscribe(self, listener: AppliedListener) -> Callable[[], None]:
        """Call the listener for each applied command. Return an unsubscribe function."""

    def set_follow_up_planner(self, what_follows: FollowUpPlanner) -> None:
        """Commit a run request's follow-up commands together with it, saving a round trip.

        `what_follows` is called on the leader with the state that the request will change. If
        another change precedes the request, the follow-up commands are omitted.
        """

    def answering(self) -> frozenset[str]:
        """On the leader, return itself and the connected members that responded recently."""

    def on_status_change(self, listener: Callable[[ReplicaStatus], None]) -> Callable[[], None]:
        """Subscribe to role, leader, term and quorum changes. Return an unsubscribe function."""

    async def transfer_leadership(self, *, timeout_seconds: float = 5.0) -> None:
        """Give leadership to another node and return when this one no longer leads.

        Does nothing on a node that does not lead or is alone.
        """

    async def start(self) -> None:
        """Open the journal, restore the state, connect to the members."""

    async def stop(self) -> None:
        """Close everything; the journal is durable when this returns."""
