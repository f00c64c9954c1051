"""API operations for nodes."""

import shlex
from typing import Annotated, Literal

import msgspec

from croncord.domain.health import HealthCheck
from croncord.domain.model import Label, PositiveSeconds, Value
from croncord.domain.node_model import LogLevel
from croncord.operations import NO_CONTENT, Input, Operation, ReadInput, Time, View
from croncord.operations.join_tokens import JoinTokenView, Tags

NodeName = Annotated[str, msgspec.Meta(title="NAME", description="node name")]
NodeState = Literal["up", "down", "draining", "joining"]
CurrentRole = Literal["leader", "follower", "observer", "worker"]
KnownClusterSecret = Literal["current", "previous", "never"]


class AcceptedLabels(Value, frozen=True, kw_only=True):
    """Request to accept a worker's labels. `labels` must equal the node's `requested_labels`."""

    labels: dict[Label, Label]


class Reservation(Value, frozen=True, kw_only=True):
    """Request to reserve a node for jobs with one of these tags. An empty list ends that."""

    only_for: Tags


class WantedLogLevel(Value, frozen=True, kw_only=True):
    """Request to change a node's daemon log level.

    `default` restores the configured log level. Without `for_seconds`, the change lasts until you
    change it again.
    """

    level: LogLevel | Literal["default"]
    for_seconds: PositiveSeconds | None = None


class NodesQuery(ReadInput, frozen=True, kw_only=True):
    state: tuple[Literal["", NodeState], ...] = ()
    role: tuple[Literal["", CurrentRole], ...] = ()
    label: str = ""
    """Comma-separated labels such as `rack=a`. `rack=` selects nodes without that label."""
    version: str = ""
    q: str = ""
    """Words that must each occur in the name, a label or the version."""


class NodeQuery(ReadInput, frozen=True, kw_only=True):
    name: NodeName


class NodeRef(Input, frozen=True, kw_only=True):
    name: NodeName


class NodeRemoval(NodeRef, frozen=True, kw_only=True):
    force: bool = False
    """Remove it despite active runs, which are lost or restarted according to their jobs."""
    revoke_token: bool = False
    """Also revoke the join token that admitted the node."""


class LabelAcceptance(NodeRef, frozen=True, kw_only=True):
    body: AcceptedLabels


class NodeReservation(NodeRef, frozen=True, kw_only=True):
    body: Reservation


class LogLevelChange(NodeRef, frozen=True, kw_only=True):
    body: WantedLogLevel


class Space(View, frozen=True, kw_only=True):
    """Used and total bytes of memory or disk space."""

    used_bytes: int
    total_bytes: int


class NodeView(View, frozen=True, kw_only=True):
    """A node's configuration, status and latest resource usage.

    Values that the node has never reported are null. So are `credential`, `key_issued_at` and
    `has_cluster_secret` for a member. `requested_labels` are changed labels of a worker that wait for
    acceptance. If `only_for` is not empty, the node runs only jobs with one of those tags.
    """

    name: str
    state: str
    """`up`, `down`, `draining`, or `joining` until it has caught up and is a full member."""
    draining: bool
    """Whether it is drained; also set while it is down."""
    problem: str | None
    """Why the responding node or the leader cannot reach it; null if it is reachable."""
    role: str
    """`leader`, `follower`, `observer`, or `worker` for one that only runs jobs."""
    http: str
    raft: str
    labels: dict[str, str]
    version: str
    tzdata: str
    max_runs: int
    joined_at: Time
    changed_at: Time
    last_seen: Time | None
    clock_offset_ms: int | None
    cpu_percent: float | None
    load_1m: float | None
    memory: Space | None
    disk: Space | None
    uptime_seconds: float | None
    running_runs: int
    open_runs: int
    """Number of assigned runs: running or about to start."""
    applied_index: int | None
    behind_seconds: float | None
    """Replication lag: the age of the oldest entry that the node has not applied."""
    holds_cpu: bool | None
    """Whether it can enforce `limits.cpu_percent`."""
    groups_lack: str | None
    """Why its runs have no cgroup, or one that cannot enforce all limits; empty if there is no
    problem."""
    daemon_user: str | None
    """The Unix user that its daemon runs as; null if it has not reported one."""
    checks: tuple[HealthCheck, ...]
    """The results of the node's own health checks."""
    certificate_expires_at: Time | None
    """Expiry of its TLS certificate; null without one."""
    certificate_fingerprint: str | None = None
    """The SHA-256 digest of a member's TLS certificate; null without one."""
    backup_at: Time | None = None
    """When it took its newest automatic backup; null if it has reported none."""
    keeps_backups: bool | None = None
    """Whether its automatic backups are turned on; null for a worker."""
    log_level: str | None
    """The daemon log level override; null if the configured log level applies."""
    log_level_until: Time | None
    """When the override expires; null if it does not."""
    credential: Literal["key", "cluster_secret"] | None
    key_issued_at: Time | None
    has_cluster_secret: bool | None
    requested_labels: dict[str, str] | None
    only_for: tuple[str, ...]
    ephemeral_seconds: int
    runs_jobs: Annotated[bool, msgspec.Meta(extra={"if_missing": True})]
    capabilities: tuple[str, ...]
    """What its settings enable: `containers`, `vault` and `secret-command:NAME`."""
    adopted_entries: int
    """The number of its cron jobs and timers that are disabled there, because jobs run them."""
    autonomous_jobs: int = 0
    """The number of jobs that it starts itself, also without the cluster, and that you can see."""


class AwaitedNode(View, frozen=True, kw_only=True):
    """A node that has not joined again since a restore or `cluster recover`, and was not removed."""

    name: str
    after: Literal["restore", "recovery"]
    since: Time
    command: str
    """Prints the command with which its host joins again."""
    autonomous_jobs: int
    """How many jobs it still starts by itself, if its host is running."""
    adopted_entries: int


def return_command(name: str) -> str:
    return f"croncord cluster join-token --name {shlex.quote(name)}"


class NodeList(View, frozen=True, kw_only=True):
    """A list of nodes."""

    items: list[NodeView]
    awaited: tuple[AwaitedNode, ...] = ()
    """The nodes that have not returned. The filters do not apply to them."""


class NodeSecretsView(View, frozen=True, kw_only=True):
    """The secrets that an attacker who controls a node could know, and what to do about them.

    `cluster_secret` says which cluster secret the node has had. With `current`, it can decrypt every
    secret, and `secrets` lists them all. Otherwise `secrets` lists those of the runs that were assigned
    to it. `join_token` is the token that admitted the node, if that token can still admit nodes.
    `removed_at` is null for a node that is in the cluster.
    """

    name: str
    removed_at: Time | None
    cluster_secret: KnownClusterSecret
    secrets: list[str]
    join_token: JoinTokenView | None
    next_steps: list[str]


LIST_NODES = Operation("GET /api/v1/nodes", NodesQuery, NodeList, "List nodes")
GET_NODE = Operation("GET /api/v1/nodes/{name}", NodeQuery, NodeView, "Get a node")
REMOVE_NODE = Operation(
    "DELETE /api/v1/nodes/{name}",
    NodeRemoval,
    NO_CONTENT,
    "Permanently remove a node from the cluster. The response is sent once the node no longer "
    "counts as a voter. `revoke_token` also revokes the join token that admitted it",
    role="admin",
    status=204,
)
DRAIN_NODE = Operation(
    "POST /api/v1/nodes/{name}/drain",
    NodeRef,
    NodeView,
    "Drain a node, so that it accepts no new runs",
    role="admin",
    is_idempotent=True,
)
UNDRAIN_NODE = Operation(
    "POST /api/v1/nodes/{name}/undrain",
    NodeRef,
    NodeView,
    "Undrain a node, so that it accepts new runs again",
    role="admin",
    is_idempotent=True,
)
ACCEPT_LABELS = Operation(
    "POST /api/v1/nodes/{name}/accept",
    LabelAcceptance,
    NodeView,
    "Accept the labels that a worker has requested",
    role="admin",
)
RESERVE_NODE = Operation(
    "PUT /api/v1/nodes/{name}/reservation",
    NodeReservation,
    NodeView,
    "Reserve a node for jobs with certain tags, or end its reservation",
    role="admin",
)
LIST_NODE_SECRETS = Operation(
    "GET /api/v1/nodes/{name}/secrets",
    NodeRef,
    NodeSecretsView,
    "List the secrets that a node has received, also after its removal",
    role="admin",
)
SET_LOG_LEVEL = Operation(
    "PUT /api/v1/nodes/{name}/log-level",
    LogLevelChange,
    NodeView,
    "Change a node's daemon log level, optionally for a limited time",
    role="admin",
)
