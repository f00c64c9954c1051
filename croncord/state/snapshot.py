"""A copy of the whole replicated state, which `croncord.state.image` encodes as a snapshot.

Tables keep their insertion order, which is the same on every node and identifies the oldest entry.
"""

from collections.abc import Mapping
from types import GenericAlias
from typing import Any

import msgspec

from croncord.domain.audit.hash_chain import ChainHead
from croncord.state.state import ClusterState


class StateFields(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """The fields of a `StateCopy` that are not tables."""

    cluster_id: str
    session_key: bytes
    paused: bool
    term: int
    fence: int
    level: int = 1
    audit_head: ChainHead | None = None


_ORIGINAL_TABLES = frozenset(
    ("jobs", "versions", "open_runs", "recent", "lost", "nodes", "tokens", "users", "links", "keys")
)
"""The tables that every snapshot has. All others may be missing."""
TABLE_TYPES = {name: table.kind for name, table in ClusterState().tables().items()}
"""The type of each table's values, in the order of the tables in a snapshot."""

StateCopy = msgspec.defstruct(
    "StateCopy",
    [
        (
            name,
            GenericAlias(Mapping, (str, kind)),
            msgspec.NODEFAULT if name in _ORIGINAL_TABLES else {},
        )
        for name, kind in TABLE_TYPES.items()
    ],
    bases=(StateFields,),
    kw_only=True,
)
"""A shallow copy of the state, safe to encode on another thread: its values are immutable."""

_SCALARS = StateFields.__struct_fields__


def copy_state(state: ClusterState) -> StateFields:
    """Copy the tables, not their entries: milliseconds for 100,000 jobs."""
    fields: dict[str, Any] = {name: getattr(state, name) for name in _SCALARS}
    fields |= {name: table.copy_entries() for name, table in state.tables().items()}
    copy = StateCopy(**fields)
    assert isinstance(copy, StateFields)
    return copy
