"""What nodes tell each other of the cluster while one of them hears no leader."""

import msgspec


class PeerStatus(msgspec.Struct, frozen=True, kw_only=True):
    """What a node says of itself when another one asks. Newer releases may add to it."""

    name: str = ""
    cluster_id: str = ""
    raft: str = ""
    """Where it is reached for consensus."""
    leader: str | None = None
    """Whom it hears; None also from a release that does not tell the name."""
    leader_raft: str = ""
    """Where that one is reached for consensus: it may have moved too."""
    has_leader: bool = False
    """Whether somebody leads with a majority, as far as it knows."""


class PeerAnswer(msgspec.Struct, frozen=True):
    """How another node answered, or why it did not."""

    status: PeerStatus | None
    """None when it does not answer at all."""
    problem: str = ""
    """What is wrong between it and this node, as a predicate; empty when it answers as it should."""
