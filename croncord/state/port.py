"""The port of the agreed state: read it, change it, watch it.

Everything here is called on the event loop's thread. `ClusterState` changes only on that thread,
between awaits, so a function that does not await sees one consistent state.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Literal, Protocol

import msgspec

from croncord.state.commands import AnyCommand, TriggerRun
from croncord.state.state import ClusterState, Outcome


class Unreached(msgspec.Struct, frozen=True):
    """A node to which this one has no Raft connection."""

    reason: str
    """As a predicate: `does not answer`."""
    seconds: float
    """Since there was one, or since the first attempt."""


class RefusedCopy(msgspec.Struct, frozen=True):
    """A second process that tried to connect with the data of a running member."""

    origin: str
    """The IP address that it connected from, and the Raft address that it advertised."""
    seconds: float
    """Since it was last refused."""


class ReplicaStatus(msgspec.Struct, frozen=True, kw_only=True):
    """What this node knows about the Raft group."""

    name: str
    role: Literal["leader", "follower", "candidate", "observer"]
    leader: str | None
    """The leader's node name, or None when this node knows none that still answers."""
    term: int
    commit_index: int
    applied_index: int
    has_quorum: bool
    """On the leader: a majority answered within an election timeout. Elsewhere: a leader is known."""
    contact_age_seconds: float
    """Since this node last heard from a leader (0 on the leader)."""
    members: tuple[str, ...]
    reachable: tuple[str, ...]
    """Members this node has a working Raft connection to, itself included."""
    unreached: Mapping[str, Unreached] = {}
    """Nodes that it has tried to reach and has no connection to, by name."""
    refused_copies: Mapping[str, RefusedCopy] = {}
    """Copies of other members that this node has refused, by name."""
    learners: tuple[str, ...] = ()
    """On the leader: nodes that receive the log and do not vote."""
    disk: str = ""
    """Names this node's disk; a wiped node has another one."""
    is_settled: bool = True
    """False on a voter whose disk is empty or was wiped, until it may vote and count."""
    rolled_back: bool = False
    """Whether this node's disk was found to be older than it was, as that of a restored snapshot is.

    It stays so until the process ends; `is_settled` says when all is made up for.
    """
    is_expelled: bool = False
    """Whether other nodes said that this node's disk was removed from the cluster, for good."""
    refusal: str = ""
    """Why this node's disk takes no entries at present; it takes no part until it does."""

    @property
    def counts(self) -> bool:
        """Whether this node may vote and acknowledge, if it is a voter."""
        return self.is_settled and not self.refusal


AppliedListener = Callable[[int, AnyCommand, Outcome], None]
"""Called after each applied command, in order, with its index, the command and its outcome."""


WhatFollows = Callable[[TriggerRun], Sequence[AnyCommand]]
"""Says what would be proposed as soon as a run that somebody asks for was agreed."""


def nothing_follows(_asked: TriggerRun) -> Sequence[AnyCommand]:
    """Leave all that follows for later."""
    return ()


async def nothing_to_wait_for() -> None:
    """Return at once: the journal may be cut at any time."""


class AgreedState(Protocol):
    """What a machine that runs scripts needs: what is agreed about them, and the way to change it."""

    @property
    def state(self) -> ClusterState:
        """The state as of `status().applied_index`. Read only."""

    def status(self) -> ReplicaStatus:
        """Return a cheap snapshot of roles and indexes."""

    async def propose(
        self,
        command: AnyCommand,
        *,
        timeout_seconds: float = 5.0,
        request_id: bytes | None = None,
    ) -> Outcome:
        """Have the command agreed and applied, also on this node, and return its outcome.

        The same `request_id` (16 bytes) is applied once, however often it is proposed, and gives
        the first outcome, without its rows.
        Raises NeedsUpgrade when the cluster's level does not know what the command holds.
        Works on any node; followers pass it to the leader.
        Raises NoLeader when it surely was not sent, OutcomeUnknown when it may yet be applied.
        """

    async def barrier(self, *, timeout_seconds: float = 5.0) -> None:
        """Wait until this node has applied all that was committed when this was called.

        A read after it is linearizable. Raises NoLeader.
        """

    def subscribe(self, listener: Callable[..., None]) -> Callable[[], None]:
        """Call the listener after each change from now on; returns how to stop that."""


class Replica(AgreedState, Protocol):
    """A member's copy of all that is agreed."""

    def applied_variant(self, request_id: bytes) -> bytes | None:
        """Return the request ID or its variant, if one was applied; see `requests.with_content`."""

    def own_term(self) -> int:
        """Return the term that this node leads in if its state is enough to decide from, else 0.

        What is decided so must be proposed with that `own_term`: then it is agreed only while this node
        still leads. That spares the question to the others whether it does.
        """

    async def propose(
        self,
        command: AnyCommand,
        *,
        timeout_seconds: float = 5.0,
        request_id: bytes | None = None,
        own_term: int = 0,
    ) -> Outcome:
        """Do as `AgreedState` says. Raises LeaderChanged when it was not agreed in that term and never will be."""

    def subscribe(self, listener: AppliedListener) -> Callable[[], None]:
        """Call the listener for each applied command from now on; returns how to stop that."""

    def on_restored(self, listener: Callable[[], None]) -> Callable[[], None]:
        """Call the listener when a snapshot took the state's place; returns how to stop that.

        What the commands in between made final has passed this node by.
        """

    def agree_along(self, what_follows: WhatFollows) -> None:
        """Have what follows from a request for a run agreed together with it, which saves a round.

        It is asked on the leader, with the state that the request will change. Should another change come
        before the request, what follows is left out.
        """

    def answering(self) -> frozenset[str]:
        """As leader, return the members that answered just now, this node included."""

    def on_status_change(self, listener: Callable[[ReplicaStatus], None]) -> Callable[[], None]:
        """Call the listener when role, leader, term or quorum change; returns how to stop that."""

    async def transfer_leadership(self, *, timeout_seconds: float = 5.0) -> None:
        """Give leadership to another node and return when this one no longer leads.

        Does nothing on a node that does not lead or is alone.
        """

    async def start(self) -> None:
        """Open the journal, restore the state, connect to the members."""

    async def stop(self) -> None:
        """Close everything; the journal is durable when this returns."""
