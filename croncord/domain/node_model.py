# Replicated state: CONTRIBUTING.md says how to change it.
"""Immutable values for nodes: registration, join tokens, removal and failover drills."""

from datetime import datetime
from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.feature_level import since
from croncord.domain.model import Instant, Label, Name, Value

NodeRole = Literal["auto", "voter", "observer", "worker"]
LogLevel = Literal["debug", "info", "warning", "error"]


class Node(Value, frozen=True, kw_only=True):
    """A member or worker, as registered in the replicated state."""

    name: Name
    http: str
    raft: str
    role: Annotated[NodeRole, since(2, "worker")] = "voter"
    """The requested role. Raft's configuration determines which nodes actually vote."""
    labels: dict[Label, Label] = msgspec.field(default_factory=dict)
    version: str = ""
    level: Annotated[int, since(2)] = 1
    """The highest feature level that its release supports."""
    boot: Annotated[str, since(2)] = ""
    """Boot ID of its host."""
    tzdata: str = ""
    max_runs: int = 0
    """Maximum concurrent runs; 0 means no limit."""
    up: bool = True
    draining: bool = False
    log_level: LogLevel | Literal[""] = ""
    """Runtime override of the configured daemon log level."""
    log_level_until: Instant | None = None
    """Expiry of that override; None means that it lasts until it is reset."""
    joining: bool = False
    """Admitted but not yet registered as a member. It gets no runs."""
    disk: str = ""
    """ID of its data directory; a wiped host gets a new one."""
    runs_jobs: Annotated[bool, since(4)] = True
    only_for: Annotated[tuple[Label, ...], since(4)] = ()
    """If not empty, the node runs only jobs that have one of these tags."""
    has_assigned_labels: Annotated[bool, since(4)] = False
    """Whether `labels` came from the join token."""
    requested_labels: Annotated[dict[Label, Label] | None, since(4)] = None
    """Other labels that a worker has reported. They take effect when an admin accepts them."""
    ephemeral_seconds: Annotated[int, since(4)] = 0
    """If not 0, the worker deregisters when it shuts down or has been down for this long."""
    join_token: Annotated[str, since(4)] = ""
    """Id of the join token that admitted it."""
    instance: Annotated[str, since(4)] = ""
    """The process that may start its runs; see `croncord.node.host.instance`."""
    instance_at: Annotated[Instant | None, since(4)] = None
    capabilities: Annotated[tuple[str, ...], since(4)] = ()
    """What its settings enable: see `croncord.domain.capabilities`."""
    service_user: Annotated[str, since(7)] = ""
    """The Unix user of its daemon; empty until it has reported one."""
    joined_at: datetime
    changed_at: datetime


class JoinUse(Value, frozen=True, kw_only=True):
    """One use of a join token. The request's digest makes a repeated request idempotent."""

    name: Name
    request_sha256: str
    at: datetime


class JoinToken(Value, frozen=True, kw_only=True):
    """A join token. The stored key verifies the token but cannot reproduce it."""

    id: str
    key: str
    """One-way derivation of the token; see `croncord.raft.invitation`."""
    role: Annotated[NodeRole, since(2, "worker")] = "auto"
    uses_left: int = 1
    uses: tuple[JoinUse, ...] = ()
    """The last 100 uses."""
    is_reusable: Annotated[bool, since(4)] = False
    """Whether it admits any number of workers, regardless of `uses_left`."""
    name: Annotated[str, since(4)] = ""
    """Pattern of the node names that it admits; see `name_matches`."""
    labels: Annotated[dict[Label, Label], since(4)] = msgspec.field(default_factory=dict)
    """Like the next two fields, it is copied to the nodes that the token admits."""
    only_for: Annotated[tuple[Label, ...], since(4)] = ()
    ephemeral_seconds: Annotated[int, since(4)] = 0
    expires_at: Instant
    created_at: Instant
    created_by: str = ""


class RemovedNode(Value, frozen=True, kw_only=True):
    """The disk of a removed node, which must never rejoin."""

    name: Name
    at: datetime
    by: str = ""
    revocations: Annotated[dict[str, bytes], since(4)] = msgspec.field(default_factory=dict)
    """For a worker: `WorkerKey.revocation` by key ID."""
    has_deregistered: Annotated[bool, since(4)] = False
    """Whether it was an ephemeral worker that left without an admin's action, and may join again."""
    secrets: Annotated[tuple[str, ...] | None, since(4)] = None
    """See `WorkerIdentity.secrets`. None for a node that authenticated with the cluster secret."""
    had_cluster_secret: Annotated[bool, since(4)] = False
    """For a worker with a key: whether it previously had the cluster secret."""
    join_token: Annotated[str, since(4)] = ""
    labels: Annotated[dict[str, str] | None, since(7)] = None
    """Those of an ephemeral worker that has deregistered; None if they were not recorded."""
    role: Annotated[NodeRole | None, since(7)] = None
    """Like the next fields, it is for a node that takes the name; see `former_node`."""
    service_user: Annotated[str, since(7)] = ""
    only_for: Annotated[tuple[Label, ...], since(7)] = ()
    assigned_labels: Annotated[dict[Label, Label] | None, since(7)] = None
    """The labels of a worker that had them from its join token."""


FREEZE_SECONDS_MAX: Final = 30


class Freeze(Value, frozen=True, kw_only=True):
    """A failover drill: the node freezes for this long, as if its disk or hypervisor hung."""

    seconds: Annotated[int, msgspec.Meta(ge=1, le=FREEZE_SECONDS_MAX)] = 10


class FreezeOrder(Freeze, frozen=True, kw_only=True):
    """A freeze request that one node sends to another."""

    by: str = ""
    """The requester, for the daemon log."""
