# Replicated state: CONTRIBUTING.md says how to change it.
"""Immutable values for nodes: registration, join tokens, removal and failover drills."""

from datetime import datetime
from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.model import Instant, Label, Name, Value

NodeRole = Literal["auto", "voter", "observer", "worker"]
LogLevel = Literal["debug", "info", "warning", "error"]


class Node(Value, frozen=True, kw_only=True):
    """A member or worker, as registered in the replicated state."""

    name: Name
    http: str
    raft: str
    role: NodeRole = "voter"
    """The requested role. Raft's configuration determines which nodes actually vote."""
    labels: dict[Label, Label] = msgspec.field(default_factory=dict)
    version: str = ""
    level: int = 1
    """The highest feature level that its release supports."""
    boot: str = ""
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
    runs_jobs: bool = True
    only_for: tuple[Label, ...] = ()
    """If not empty, the node runs only jobs that have one of these tags."""
    has_assigned_labels: bool = False
    """Whether `labels` came from the join token."""
    requested_labels: dict[Label, Label] | None = None
    """Other labels that a worker has reported. They take effect when an admin accepts them."""
    ephemeral_seconds: int = 0
    """If not 0, the worker deregisters when it shuts down or has been down for this long."""
    join_token: str = ""
    """Id of the join token that admitted it."""
    instance: str = ""
    """The process that may start its runs; see `croncord.node.host.instance`."""
    instance_at: Instant | None = None
    capabilities: tuple[str, ...] = ()
    """What its settings enable: see `croncord.domain.capabilities`."""
    service_user: str = ""
    """Its `--run-as`: root if it allows other users, otherwise the user of all its jobs.

    Empty until it has reported one."""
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
    role: NodeRole = "auto"
    uses_left: int = 1
    uses: tuple[JoinUse, ...] = ()
    """The last 100 uses."""
    is_reusable: bool = False
    """Whether it admits any number of workers, regardless of `uses_left`."""
    name: str = ""
    """Pattern of the node names that it admits; see `name_matches`."""
    labels: dict[Label, Label] = msgspec.field(default_factory=dict)
    """Like the next two fields, it is copied to the nodes that the token admits."""
    only_for: tuple[Label, ...] = ()
    ephemeral_seconds: int = 0
    expires_at: Instant
    created_at: Instant
    created_by: str = ""


class RemovedNode(Value, frozen=True, kw_only=True):
    """The disk of a removed node, which must never rejoin."""

    name: Name
    at: datetime
    by: str = ""
    revocations: dict[str, bytes] = msgspec.field(default_factory=dict)
    """For a worker: `WorkerKey.revocation` by key ID."""
    has_deregistered: bool = False
    """Whether it was an ephemeral worker that left without an admin's action, and may join again."""
    secrets: tuple[str, ...] | None = None
    """See `WorkerIdentity.secrets`. None for a node that authenticated with the cluster secret."""
    had_cluster_secret: bool = False
    """For a worker with a key: whether it previously had the cluster secret."""
    join_token: str = ""
    labels: dict[str, str] | None = None
    """Those of an ephemeral worker that has deregistered; None if they were not recorded."""
    role: NodeRole | None = None
    """Like the next fields, it is for a node that takes the name; see `former_node`."""
    service_user: str = ""
    only_for: tuple[Label, ...] = ()
    assigned_labels: dict[Label, Label] | None = None
    """The labels of a worker that had them from its join token."""


FREEZE_SECONDS_MAX: Final = 30


class Freeze(Value, frozen=True, kw_only=True):
    """A failover drill: the node freezes for this long, as if its disk or hypervisor hung."""

    seconds: Annotated[int, msgspec.Meta(ge=1, le=FREEZE_SECONDS_MAX)] = 10


class FreezeOrder(Freeze, frozen=True, kw_only=True):
    """A freeze request that one node sends to another."""

    by: str = ""
    """The requester, for the daemon log."""
