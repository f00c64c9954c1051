# Replicated state: CONTRIBUTING.md says how to change it.
"""The commands that change the replicated state, and their encoding.

The proposer puts every input that does not come from the state into the command: the time (`at`),
the actor (`by`), IDs and the leader's term. This makes applying a command deterministic.
"""

from typing import Annotated, Literal

import msgspec

from croncord.domain.feature_level import since
from croncord.domain.model import (
    PERIODS_MAX,
    CalendarSource,
    CalendarSpec,
    Instant,
    JobSpec,
    JoinToken,
    Listing,
    LogLevel,
    Name,
    Node,
    NodeRole,
    Period,
    SavedView,
)
from croncord.domain.runs.lifecycle import KnownReason, KnownTrigger, MaybeReason, Reason, RunState
from croncord.domain.runs.record import (
    NO_FILES,
    GivenFiles,
    GivenSecret,
    LogInfo,
    Messages,
    RunFiles,
)
from croncord.domain.workers import WorkerKey
from croncord.errors import FieldError, Invalid
from croncord.state.access_commands import AccessCommand
from croncord.state.backfill_commands import Backfill, CancelBackfill
from croncord.state.clock_commands import BeginLaterRuns, RescheduleJobs
from croncord.state.command import Command, LeaderCommand, Part
from croncord.state.flow_commands import ContinueFlow
from croncord.state.interning import share_defaults
from croncord.state.notify_commands import (
    DeleteChannel,
    PutChannel,
    RaiseAlarms,
    RecordDeliveries,
    SendReport,
    SendTest,
    SetNotifySettings,
    SetPublicUrl,
)
from croncord.state.ping_commands import PingCommand
from croncord.state.trial_commands import TryJob
from croncord.state.worker_commands import WorkerCommand

COMMAND_BYTES_MAX = 4 * 1024 * 1024


class PutJob(Command, frozen=True, kw_only=True, tag="PutJob"):
    """Create a job or replace its definition.

    `expect_version` 0 means that the job must not exist; None accepts any version.
    """

    job_id: str
    spec: JobSpec
    next_due: Instant | None
    expect_version: int | None = None
    must_exist: bool = False
    """Do not create the job, which may have been deleted since the read."""
    decided_until: Annotated[Instant | None, since(3)] = None
    """The job's `decided_until` when `next_due` was computed."""
    needs_own_user: Annotated[bool, since(4)] = False
    foreign_tags: Annotated[tuple[str, ...], since(4)] = ()
    """See `JobRights`."""
    resumes: Annotated[tuple[str, ...], since(4)] = ()
    """Names of upstream jobs whose suspended dependencies count again."""
    keeps_downstream: Annotated[tuple[str, ...] | None, since(4)] = None
    """If set, the dependencies on this job are suspended, except in the jobs with these IDs."""


class PauseJob(Command, frozen=True, kw_only=True, tag="PauseJob"):
    """Pause or resume a job. While it is paused, its scheduled runs are recorded as skipped."""

    job_id: str
    paused: bool


class DeleteJob(Command, frozen=True, kw_only=True, tag="DeleteJob"):
    """Delete a job and skip its queued runs. With `kill`, also kill its running ones."""

    job_id: str
    kill: bool = False
    expect_version: int | None = None
    suspends: Annotated[tuple[str, ...], since(4)] = ()
    """IDs of downstream jobs whose dependencies are suspended instead of preventing the deletion."""


class TriggerRun(Command, frozen=True, kw_only=True, tag="TriggerRun"):
    """Request a manual run. A repeated run ID or idempotency key returns the first run."""

    job_id: str
    run_id: str
    environment: dict[str, str] = {}  # noqa: RUF012  # a struct: each gets a copy
    node: str = ""
    idempotency_key: str = ""
    fire_dependents: bool = True
    secrets: Annotated[tuple[GivenSecret, ...], since(2)] = ()
    address_id: Annotated[str, since(2)] = ""
    """ID of the webhook that triggered the run."""
    run_at: Annotated[Instant | None, since(2)] = None
    """Requested start time of a delayed run."""
    given: Annotated[GivenFiles | None, since(2)] = None
    request_digest: Annotated[str, since(4)] = ""
    """Identifies the request: a known idempotency key with another digest is refused."""


class DecideApproval(Command, frozen=True, kw_only=True, tag="DecideApproval"):
    """Approve or reject a waiting run, together with all runs from the same request."""

    needs_level = 2

    run_id: str
    is_approved: bool
    note: str = ""


class ReportRun(Command, frozen=True, kw_only=True, tag="ReportRun"):
    """Report the start or result of an external job."""

    needs_level = 2

    job_id: str
    address_id: str
    event: Literal["start", "success", "failure"]
    exit_code: int | None = None


class Decision(Part, frozen=True, kw_only=True):
    """The scheduling decision for one scheduled time on one target."""

    run_id: str
    nominal_time: Instant
    due_at: Instant
    trigger: KnownTrigger
    state: RunState
    """Pending, skipped or missed."""
    reason: MaybeReason = None
    node: str | None = None
    replicas: tuple[str, ...] = ()
    target: str = ""
    shard_index: int = 0
    shard_count: int = 1
    detail: str = ""
    """The leader's explanation of the decision."""
    environment: Annotated[dict[str, str], since(2)] = {}  # noqa: RUF012  # as above
    """Parameter values set by the schedule that triggered the run."""
    is_deferred: Annotated[bool, since(4)] = False
    """Queued behind an active run instead of skipped; see `croncord.domain.runs.deferral`."""


class JobDecisions(Part, frozen=True, kw_only=True):
    """All decisions for one job up to its next scheduled time.

    Rejected if the job has another version or its first undecided time is not `due`.
    """

    job_id: str
    job_version: int
    due: Instant
    next_due: Instant | None
    decisions: tuple[Decision, ...]


class DecideTicks(LeaderCommand, frozen=True, kw_only=True, tag="DecideTicks"):
    """A batch of scheduling decisions for several jobs."""

    jobs: tuple[JobDecisions, ...]


class Assignment(Part, frozen=True, kw_only=True):
    """The assignment of a queued run to a node."""

    run_id: str
    attempt: int
    node: str
    replicas: tuple[str, ...] = ()


class AssignRuns(LeaderCommand, frozen=True, kw_only=True, tag="AssignRuns"):
    """Assign queued runs to nodes, including unclaimed runs of nodes that went down."""

    assignments: tuple[Assignment, ...]


class Conclusion(Part, frozen=True, kw_only=True):
    """A final state that the leader sets for a run: skipped, missed or lost."""

    run_id: str
    attempt: int
    state: RunState
    reason: KnownReason
    detail: str = ""


class ConcludeRuns(LeaderCommand, frozen=True, kw_only=True, tag="ConcludeRuns"):
    """End runs by decision of the leader."""

    conclusions: tuple[Conclusion, ...]


class MarkNodes(LeaderCommand, frozen=True, kw_only=True, tag="MarkNodes"):
    """Mark nodes as up or down."""

    up: tuple[str, ...] = ()
    down: tuple[str, ...] = ()


class Claim(Part, frozen=True, kw_only=True):
    """A node's claim on an attempt that was assigned to it."""

    run_id: str
    attempt: int


class ClaimRuns(Command, frozen=True, kw_only=True, tag="ClaimRuns"):
    """Claim attempts before starting them. Accepted only while still assigned to the node."""

    node: str
    claims: tuple[Claim, ...]


class ReconnectRuns(Command, frozen=True, kw_only=True, tag="ReconnectRuns"):
    """Report attempts that were marked lost but are still running on a reconnected node."""

    needs_level = 2

    node: str
    claims: tuple[Claim, ...]


class RunResult(Part, frozen=True, kw_only=True):
    """The result of an attempt, as reported by its node."""

    run_id: str
    attempt: int
    state: RunState
    """Succeeded, failed, timed out, killed, or lost if the node cannot determine the result."""
    reason: MaybeReason = None
    started_at: Instant | None = None
    finished_at: Instant
    exit_code: int | None = None
    signal: int | None = None
    cpu_seconds: float | None = None
    max_rss_bytes: int | None = None
    log: LogInfo = LogInfo()
    excerpt: str = ""
    detail: str = ""
    signalled_at: Instant | None = None
    survivors: tuple[int, ...] = ()
    messages: Messages = Messages()
    files: Annotated[RunFiles, since(2)] = NO_FILES


class FinishRuns(Command, frozen=True, kw_only=True, tag="FinishRuns"):
    """Report a node's results, including those of runs that were marked lost."""

    node: str
    results: tuple[RunResult, ...]


class LogClosure(Part, frozen=True, kw_only=True):
    """The final size and digest of a lost attempt's logs."""

    run_id: str
    attempt: int
    expect_sha256: str = ""
    """The currently committed digest, initially empty. Of two concurrent updates, the first
    wins."""
    log: LogInfo


class CloseLogs(Command, frozen=True, kw_only=True, tag="CloseLogs"):
    """Finalize logs whose writer was lost, or extend them if it returned with more data."""

    closures: tuple[LogClosure, ...]


class RequestKill(Command, frozen=True, kw_only=True, tag="RequestKill"):
    """Request that a run be killed. A queued run ends immediately. Idempotent."""

    run_id: str
    grace_seconds: int | None = None
    reason: KnownReason = Reason.REQUESTED


class ReportKill(Command, frozen=True, kw_only=True, tag="ReportKill"):
    """Report that the node has sent the first signal."""

    node: str
    run_id: str
    attempt: int
    signalled_at: Instant


class PutNode(Command, frozen=True, kw_only=True, tag="PutNode"):
    """Register a node or update its details."""

    node: Node


class DrainNode(Command, frozen=True, kw_only=True, tag="DrainNode"):
    """Stop or resume assigning runs to a node."""

    name: Name
    draining: bool


class FreezeNode(Command, frozen=True, kw_only=True, tag="FreezeNode"):
    """Record that a node is about to be frozen in a drill. Does not change the state."""

    name: Name
    seconds: int


class SetLogLevel(Command, frozen=True, kw_only=True, tag="SetLogLevel"):
    """Temporarily override a node's log level. An empty level restores the configured one."""

    name: Name
    level: LogLevel | Literal[""]
    until: Instant | None = None


class RemoveNode(Command, frozen=True, kw_only=True, tag="RemoveNode"):
    """Remove a node and permanently reject its disk. Rejected while it has active runs.

    The leader then removes it from the voters.
    """

    name: Name
    force: bool = False
    """Remove it despite active runs. They are marked lost or restarted elsewhere, per their
    jobs."""
    deregisters: Annotated[bool, since(4)] = False
    """Whether an ephemeral worker leaves by itself, because it shuts down or has been down too long."""
    revokes_token: Annotated[bool, since(4)] = False
    """Also delete the join token that admitted the node, so that it has no time to join again."""


class PutJoinToken(Command, frozen=True, kw_only=True, tag="PutJoinToken"):
    """Store a join token and prune the expired ones."""

    token: JoinToken


class RevokeJoinToken(Command, frozen=True, kw_only=True, tag="RevokeJoinToken"):
    """Delete a join token. The nodes that it admitted stay."""

    needs_level = 4

    token_id: str


class AdmitNode(Command, frozen=True, kw_only=True, tag="AdmitNode"):
    """Admit a node that presented a join token or, without one, the cluster secret.

    Repeating a request changes nothing. Rejected if a node with that name is up.
    """

    name: Name
    http: str
    raft: str
    role: Annotated[NodeRole, since(2, "worker")] = "auto"
    token_id: str = ""
    request_sha256: str
    key: Annotated[WorkerKey | None, since(4)] = None
    """The first key of a worker."""


class PauseCluster(Command, frozen=True, kw_only=True, tag="PauseCluster"):
    """Pause or resume the cluster. While paused, due runs are skipped as `cluster_paused`."""

    paused: bool


class SetLabelLimits(Command, frozen=True, kw_only=True, tag="SetLabelLimits"):
    """Replace the concurrency limits per label, such as `gpu=a100`, across all its nodes."""

    limits: dict[str, int]


class PutCalendar(Command, frozen=True, kw_only=True, tag="PutCalendar"):
    """Create or replace a calendar. Runs that are already scheduled are not affected."""

    calendar: CalendarSpec
    source: Annotated[CalendarSource | None, since(2)] = None


class RecordCalendar(LeaderCommand, frozen=True, kw_only=True, tag="RecordCalendar"):
    """Record the result of fetching a calendar's URL."""

    needs_level = 2

    name: Name
    sealed: bytes
    """The encrypted URL that was fetched. The calendar's URL may have changed since."""
    periods: Annotated[tuple[Period, ...], msgspec.Meta(max_length=PERIODS_MAX)] | None = None
    """None keeps the current periods."""
    error: str = ""


class DeleteCalendar(Command, frozen=True, kw_only=True, tag="DeleteCalendar"):
    """Delete a calendar. Rejected while a job uses it."""

    name: Name


class PutView(Command, frozen=True, kw_only=True, tag="PutView"):
    """Save a view for the caller."""

    view: SavedView


class DeleteView(Command, frozen=True, kw_only=True, tag="DeleteView"):
    """Delete one of the caller's saved views."""

    listing: Listing
    name: Name


class RaiseLevel(LeaderCommand, frozen=True, kw_only=True, tag="RaiseLevel"):
    """Raise the cluster feature level once all members support it."""

    level: int


class InitCluster(Command, frozen=True, kw_only=True, tag="InitCluster"):
    """Set the cluster ID and session key. Only the first such command takes effect."""

    cluster_id: str
    session_key: bytes


AnyCommand = (
    PutJob
    | PauseJob
    | DeleteJob
    | TriggerRun
    | DecideApproval
    | ReportRun
    | PingCommand
    | Backfill
    | CancelBackfill
    | ContinueFlow
    | TryJob
    | DecideTicks
    | AssignRuns
    | ConcludeRuns
    | MarkNodes
    | ClaimRuns
    | ReconnectRuns
    | FinishRuns
    | CloseLogs
    | BeginLaterRuns
    | RequestKill
    | ReportKill
    | PutNode
    | DrainNode
    | FreezeNode
    | SetLogLevel
    | RemoveNode
    | PutJoinToken
    | RevokeJoinToken
    | AdmitNode
    | WorkerCommand
    | PauseCluster
    | SetLabelLimits
    | PutCalendar
    | DeleteCalendar
    | RecordCalendar
    | PutView
    | DeleteView
    | AccessCommand
    | RaiseLevel
    | RescheduleJobs
    | InitCluster
    | PutChannel
    | DeleteChannel
    | SetNotifySettings
    | SetPublicUrl
    | SendReport
    | RaiseAlarms
    | RecordDeliveries
    | SendTest
)

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[AnyCommand] = msgspec.msgpack.Decoder(AnyCommand)
_VERSION = b"\x01"


def encode_command(command: AnyCommand) -> bytes:
    """Encode a command as one version byte plus msgpack, omitting defaults.

    The result is decoded once as a check, because an unreadable committed entry stops every node.
    Raises Invalid naming the offending field.
    """
    try:
        data = _encoder.encode(share_defaults(command))
        _decoder.decode(data)
    except UnicodeEncodeError:
        raise Invalid([FieldError("", "the text contains an unpaired Unicode surrogate")]) from None
    except msgspec.ValidationError as error:
        message, _, path = str(error).partition(" - at `$.")
        raise Invalid([FieldError(path.rstrip("`"), f"cannot be stored: {message}")]) from None
    return _VERSION + data


def decode_command(data: bytes) -> AnyCommand:
    """Decode the output of `encode_command`. Raises ValueError for any other data."""
    if data[:1] != _VERSION:
        raise ValueError(
            f"command version {data[:1].hex() or 'missing'} is not supported; upgrade this node"
        )
    return _decoder.decode(memoryview(data)[1:])
