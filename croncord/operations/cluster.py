"""API operations for the cluster as a whole."""

from croncord.domain.health import Health, HealthCheck
from croncord.domain.model import Retention, Value
from croncord.operations import INDEFINITELY, Input, Operation, QuietBody, ReadInput, Time, View
from croncord.operations.nodes import AwaitedNode, NodeView


class LabelLimits(Value, frozen=True, kw_only=True):
    """Concurrency limits by node label.

    Each `key=value` label maps to the maximum number of concurrent runs across all nodes with that
    label.
    """

    limits: dict[str, int]


class JobChecksView(View, frozen=True, kw_only=True):
    """Warnings about the visible jobs that are not paused, for the 20 most common causes."""

    items: list[HealthCheck]


class ConsistencyView(View, frozen=True, kw_only=True):
    """The comparison of the other members with the responding node. Empty for a single node."""

    items: list[HealthCheck]


class NodeKeyPolicy(Value, frozen=True, kw_only=True):
    """Request to refuse workers that use the cluster secret, or to accept them again."""

    required: bool


class RetentionValues(View, frozen=True, kw_only=True):
    """Retention limits, with the meanings of a job's `retention` fields."""

    days: int | None
    runs: int | None
    failures: int | None
    bytes: int | None


class DefaultRetention(View, frozen=True, kw_only=True):
    """The retention limits of the jobs that do not set their own."""

    configured: RetentionValues
    """The limits that an administrator has set; the others are null."""
    effective: RetentionValues
    """The same, with the built-in limits in place of null."""


class DefaultRetentionChange(Input, frozen=True, kw_only=True):
    body: Retention


class LabelLimitsChange(Input, frozen=True, kw_only=True):
    body: LabelLimits


class NodeKeyPolicyChange(Input, frozen=True, kw_only=True):
    body: NodeKeyPolicy


class CatchUp(View, frozen=True, kw_only=True):
    """A job that is behind schedule.

    It has overdue scheduled runs that the leader has not processed, or catch-up runs that have not
    started.
    """

    job: str
    job_id: str
    oldest: Time | None
    """The first undecided tick; None if there is none."""
    undecided: int
    """Number of overdue undecided ticks, counted up to 1000."""
    launches: int
    """How many of those the misfire policy would currently run."""
    waiting: int
    """Number of queued catch-up runs."""


class TroubledJob(View, frozen=True, kw_only=True):
    """A job that is failing.

    It has an open failure, acknowledged or not. Work that was given up counts only for a time.
    `summary` is a text such as "failed on 1 of 4 nodes".
    """

    job: str
    job_id: str
    run: str
    state: str
    summary: str
    nominal_time: Time


class ProblemCount(View, frozen=True, kw_only=True):
    """The open problems of one kind."""

    kind: str
    total: int
    acknowledged: int
    check: HealthCheck


class StrandedRun(View, frozen=True, kw_only=True):
    """An overdue run: no node can run it, or its assigned node has not started it."""

    job: str
    job_id: str
    run: str
    due_at: Time
    reason: str
    """Human-readable reason why the run has not started."""


class ClusterDelay(View, frozen=True, kw_only=True):
    """How often the cluster itself has recently delayed or skipped scheduled runs."""

    minutes: int
    """In how many of the last `window_minutes` that happened."""
    window_minutes: int
    alerted_at: Time | None
    """When the alert was raised; null without an open alert."""


class NodeBelow(View, frozen=True, kw_only=True):
    """A node whose CronCord version does not support the newest cluster feature level."""

    name: str
    version: str
    """Empty for a node that was admitted but has not connected yet."""


class LevelView(View, frozen=True, kw_only=True):
    """The cluster feature level, which determines the features that all nodes may use.

    `agreed` is the current feature level. `newest` is the highest one that the responding node
    supports.
    """

    agreed: int
    newest: int
    held_by: str
    """The user or token that holds the feature level; empty if it rises automatically."""
    nodes_below: list[NodeBelow]
    """The nodes that must be upgraded before the newest feature level takes effect."""


class Elsewhere(View, frozen=True, kw_only=True):
    """Present when the responding node cannot reach a leader but another node can.

    `node` is that other node, and `leader` is the leader it reports.
    """

    node: str
    leader: str | None
    """Null if that node does not report the name."""


class ClusterFacts(View, frozen=True, kw_only=True):
    """Cluster status as seen by this node."""

    cluster_id: str
    node: str
    """The responding node."""
    leader: str | None
    term: int
    commit_index: int
    applied_index: int
    quorum: bool
    """Whether a quorum is currently reachable."""
    voters: int
    majority: int
    survives: int
    """How many voters can fail without losing quorum."""
    paused: bool
    paused_until: Time | None = None
    pause_note: str = ""
    jobs: int
    open_runs: int
    digest: str
    """Equal on nodes that applied the same index."""
    catch_up: list[CatchUp]
    """Jobs that are behind schedule after an outage."""
    troubled_jobs: list[TroubledJob]
    """Up to 100 jobs that failed in the last 24 hours and have not succeeded since."""
    stranded_runs: list[StrandedRun]
    """Overdue runs that no node can take or that their node does not start, a hundred at most."""
    delay: ClusterDelay
    nodes: list[NodeView]
    awaited_nodes: tuple[AwaitedNode, ...] = ()
    """The nodes that have not returned since a restore or `cluster recover`."""
    version: str
    level: LevelView
    elsewhere: Elsewhere | None
    """Set if the responding node cannot reach a leader but another node can."""
    refusal: str
    """Why the responding node cannot write Raft log entries and does not participate; otherwise
    empty."""
    superseded_by: str
    """If the responding node has stopped its own single-node cluster because it is a member of
    another one, the leader of that cluster; otherwise empty."""
    problems: tuple[ProblemCount, ...] = ()
    """The kinds that have open problems. `GET /api/v1/problems` lists those."""
    problems_title: str = ""
    """A text such as "2 jobs need attention"; empty without open problems."""


class ClusterView(ClusterFacts, frozen=True, kw_only=True):
    """Cluster status and health, as seen by the node that handled the request."""

    health: Health


class ClusterPause(Input, frozen=True, kw_only=True):
    body: QuietBody = INDEFINITELY


class Paused(View, frozen=True, kw_only=True, omit_defaults=True):
    """Whether the cluster is paused. A paused cluster skips scheduled runs."""

    paused: bool
    paused_until: Time | None = None


class Leader(View, frozen=True, kw_only=True):
    """The current leader."""

    leader: str | None


class NodeKeysView(View, frozen=True, kw_only=True):
    """The cluster's policy for worker credentials, as the responding node sees it.

    `secret_exposed` is true while the node accepts a cluster secret that a worker has known.
    `need_reseal` names the workers whose keys are encrypted with another cluster secret than the
    current one.
    """

    required: bool
    secret_exposed: bool
    need_reseal: list[str]


GET_CLUSTER = Operation(
    "GET /api/v1/cluster",
    ReadInput,
    ClusterView,
    "Get the cluster status: leader, health, nodes and replication progress",
)
GET_LABEL_LIMITS = Operation(
    "GET /api/v1/cluster/label-limits",
    ReadInput,
    LabelLimits,
    "Get the concurrency limits for node labels",
)
SET_LABEL_LIMITS = Operation(
    "PUT /api/v1/cluster/label-limits",
    LabelLimitsChange,
    LabelLimits,
    "Replace the concurrency limits for node labels",
    role="admin",
)
GET_RETENTION = Operation(
    "GET /api/v1/cluster/retention",
    ReadInput,
    DefaultRetention,
    "Get the default retention limits",
)
SET_RETENTION = Operation(
    "PUT /api/v1/cluster/retention",
    DefaultRetentionChange,
    DefaultRetention,
    "Replace the default retention limits; a null or omitted field uses the built-in limit",
    role="admin",
)
PAUSE_EFFECT = (
    "Scheduled and delayed runs that fall due are skipped. Pending scheduled runs and workflow "
    "steps are held until the cluster is resumed. "
    "Manual runs, webhook triggers and backfills still start."
)
PAUSE_CLUSTER = Operation(
    "POST /api/v1/cluster/pause",
    ClusterPause,
    Paused,
    f"Pause the cluster. {PAUSE_EFFECT}".removesuffix("."),
    role="admin",
    is_idempotent=True,
)
RESUME_CLUSTER = Operation(
    "POST /api/v1/cluster/resume",
    Input,
    Paused,
    "Resume a paused cluster",
    role="admin",
    is_idempotent=True,
)
HOLD_LEVEL = Operation(
    "POST /api/v1/cluster/hold-level",
    Input,
    LevelView,
    "Hold the cluster at its current feature level, so that you can still downgrade nodes to the "
    "previous release",
    role="admin",
    is_idempotent=True,
)
RELEASE_LEVEL = Operation(
    "POST /api/v1/cluster/release-level",
    Input,
    LevelView,
    "Release the hold on the cluster feature level. The cluster moves to the next feature level "
    "once all nodes support it",
    role="admin",
    is_idempotent=True,
)
TRANSFER_LEADER = Operation(
    "POST /api/v1/cluster/transfer-leader",
    Input,
    Leader,
    "Transfer leadership to another voter",
    role="admin",
)
GET_JOB_CHECKS = Operation(
    "GET /api/v1/cluster/job-checks",
    ReadInput,
    JobChecksView,
    "Find jobs that no node can run, and scripts that start their own containers",
)
GET_CONSISTENCY = Operation(
    "GET /api/v1/cluster/consistency",
    Input,
    ConsistencyView,
    "Compare the cluster IDs and state digests of all members",
)
GET_NODE_KEYS = Operation(
    "GET /api/v1/cluster/node-keys",
    ReadInput,
    NodeKeysView,
    "Get the policy for worker credentials",
)
REQUIRE_NODE_KEYS = Operation(
    "PUT /api/v1/cluster/node-keys",
    NodeKeyPolicyChange,
    NodeKeysView,
    "Refuse workers that use the cluster secret, or accept them again",
    role="admin",
)
