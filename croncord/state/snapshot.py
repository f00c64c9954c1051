"""Serialization of the whole replicated state.

The format is one version byte, then msgpack. Tables are written in insertion order, which is the
same on every node and identifies the oldest entry. Restoring replaces everything; nothing is
merged.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

import msgspec

from croncord.domain.audit.hash_chain import ChainHead
from croncord.domain.auth.credentials import JobAddress, Link, Secret, Token, User
from croncord.domain.jobs.result import JobResult
from croncord.domain.model import Calendar, Job, JoinToken, Node, RemovedNode, SavedView
from croncord.domain.notifications.delay_alert import Delays
from croncord.domain.notifications.model import Channel, Delivery, NotifySettings, Watch
from croncord.domain.runs.external import ExternalRuns
from croncord.domain.runs.record import Flow, Run
from croncord.domain.workers import WorkerIdentity, WorkerPolicy
from croncord.state.interning import SharedParts
from croncord.state.state import ClusterState

_VERSION = b"\x01"


class StateCopy(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """A shallow copy of the state, safe to encode on another thread: its values are immutable."""

    cluster_id: str
    session_key: bytes
    paused: bool
    term: int
    fence: int
    level: int = 1
    audit_head: ChainHead | None = None
    jobs: dict[str, Job]
    versions: Mapping[str, tuple[Job, ...]]
    open_runs: dict[str, Run]
    recent: Mapping[str, tuple[Run, ...]]
    lost: dict[str, Run]
    nodes: dict[str, Node]
    tokens: dict[str, Token]
    users: dict[str, User]
    links: dict[str, Link]
    keys: dict[str, str]
    calendars: dict[str, Calendar] = {}
    label_limits: dict[str, int] = {}
    deleted: dict[str, tuple[str, ...]] = {}
    removed: dict[str, RemovedNode] = {}
    join_tokens: dict[str, JoinToken] = {}
    unclosed: dict[str, Run] = {}
    secrets: dict[str, Secret] = {}
    addresses: dict[str, tuple[JobAddress, ...]] = {}
    views: dict[str, tuple[SavedView, ...]] = {}
    ended_sessions: dict[str, datetime] = {}
    channels: dict[str, Channel] = {}
    notify_settings: dict[str, NotifySettings] = {}
    watches: dict[str, Watch] = {}
    external_runs: dict[str, ExternalRuns] = {}
    delays: dict[str, Delays] = {}
    deliveries: dict[str, Delivery] = {}
    delivered: dict[str, Delivery] = {}
    flows: dict[str, Flow] = {}
    request_digests: dict[str, str] = {}
    results: Mapping[str, JobResult] = {}
    workers: dict[str, WorkerIdentity] = {}
    worker_policies: dict[str, WorkerPolicy] = {}


_encoder = msgspec.msgpack.Encoder(enc_hook=dict)
"""The hook decodes the entries of packed tables."""
_decoder = msgspec.msgpack.Decoder(StateCopy)
_SCALARS = ("cluster_id", "session_key", "paused", "term", "fence", "level", "audit_head")


def copy_state(state: ClusterState) -> StateCopy:
    """Copy the tables, not their entries: milliseconds for 100,000 jobs."""
    fields: dict[str, Any] = {name: getattr(state, name) for name in _SCALARS}
    fields |= {name: table.copy_entries() for name, table in state.tables().items()}
    return StateCopy(**fields)


def encode_copy(copy: StateCopy) -> bytes:
    return _VERSION + _encoder.encode(copy)


def encode_state(state: ClusterState) -> bytes:
    return encode_copy(copy_state(state))


def decode_state(data: bytes) -> ClusterState:
    """Build a state from a snapshot. Raises ValueError if the bytes are not a snapshot."""
    if data[:1] != _VERSION:
        raise ValueError(
            f"snapshot version {data[:1].hex() or 'missing'} is not supported; upgrade this node"
        )
    copy = _decoder.decode(memoryview(data)[1:])
    state = ClusterState()
    for name in _SCALARS:
        setattr(state, name, getattr(copy, name))
    shared = SharedParts()
    for name, table in state.tables().items():
        for key, value in getattr(copy, name).items():
            table[shared.string(key)] = shared.entry(state.jobs, name, key, value)
    state.rebuild_indexes()
    return state
