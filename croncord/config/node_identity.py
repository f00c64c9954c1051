"""Who a node is, as its data directory has it: that outlives host names, containers and addresses."""

from pathlib import Path

import msgspec


class NodeIdentity(msgspec.Struct, frozen=True, kw_only=True):
    """What a node was at its last start; empty where nothing is known."""

    name: str = ""
    http: str = ""
    """Where it listened, as HOST:PORT, and below what it told others if that was another address."""
    raft: str = ""
    advertise_http: str = ""
    advertise_raft: str = ""


class KnownPlace(msgspec.Struct, frozen=True):
    """What a data directory says of its node."""

    identity: NodeIdentity = NodeIdentity()
    urls: tuple[str, ...] = ()
    """Web addresses of the other members of its cluster."""


def unknown_place(data_dir: Path) -> KnownPlace:  # noqa: ARG001  # as one that looks
    """Return that nothing is known."""
    return KnownPlace()
