"""Status messages that nodes exchange while one of them cannot reach a leader."""

import msgspec


class PeerStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A node's status as reported to another node. Newer releases may add fields."""

    name: str = ""
    cluster_id: str = ""
    raft: str = ""
    """Its Raft address."""
    leader: str | None = None
    """The leader that it follows. Always None from a release that does not report the name."""
    leader_raft: str = ""
    """The leader's Raft address, which may also have changed."""
    has_leader: bool = False
    """Whether it knows of a leader with a quorum."""


class PeerAnswer(msgspec.Struct, frozen=True):
    """The result of querying another node's status."""

    status: PeerStatus | None
    """None if the node did not respond."""
    problem: str = ""
    """The problem, phrased as a predicate to follow the node's name; empty if there is none."""
