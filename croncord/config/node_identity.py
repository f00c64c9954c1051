"""The node identity in the data directory, which survives host name and address changes."""

from pathlib import Path
from typing import Literal

import msgspec


class NodeIdentity(msgspec.Struct, frozen=True, kw_only=True):
    """A node's name and addresses at its last start; empty if unknown."""

    name: str = ""
    http: str = ""
    """The listen address as HOST:PORT. The `advertise_` fields are set only if they differ."""
    raft: str = ""
    advertise_http: str = ""
    advertise_raft: str = ""


class StoredIdentity(msgspec.Struct, frozen=True):
    """The node identity and member URLs stored in a data directory."""

    identity: NodeIdentity = NodeIdentity()
    urls: tuple[str, ...] = ()
    """URLs of the other members."""
    scheme: Literal["", "http", "https"] = ""
    """How other hosts have reached this node or its cluster; empty if none has."""


def no_stored_identity(data_dir: Path) -> StoredIdentity:  # noqa: ARG001  # as one that looks
    return StoredIdentity()
