"""Status messages that nodes exchange to find a leader and to compare their state."""

import msgspec


class PeerStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A node's status as reported to another node. Newer releases may add fields."""

    name: str = ""
    cluster_id: str = ""
    raft: str = ""
    """Its Raft address."""
    leader: str | None = None
    """The leader that it follows."""
    leader_raft: str = ""
    """The leader's Raft address, which may also have changed."""
    has_leader: bool = False
    """Whether it knows of a leader with a quorum."""
    voters: tuple[str, ...] = ()
    applied_index: int = 0
    digest: str = ""
    """Its state digest at `applied_index`."""
    superseded_by: str = ""
    """The leader's name from `ReplicaStatus.superseded_by`."""


class PeerAnswer(msgspec.Struct, frozen=True):
    """The result of querying another node's status."""

    status: PeerStatus | None
    """None if the node did not respond, or belongs to another cluster."""
    problem: str = ""
    """The problem, phrased as a predicate to follow the node's name; empty if there is none."""
