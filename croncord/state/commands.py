# Replicated state: CONTRIBUTING.md says how to change it.
"""The commands that change the cluster's state, and their bytes.

A proposer stamps everything that is not a function of the state into the command: the time (`at`),
who asked (`by`), ids, the leader's term. Applying a command is then the same on every node.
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
    """Create a job, or replace its definition.

    `expect_version` 0 means "must not exist", None "whatever is there".
    """

    job_id: str
    spec: JobSpec
    next_due: Instant | None
    expect_version: int | None = None
    must_exist: bool = False
    """Refuse to create: the job may have been deleted since it was read."""
    decided_until: Annotated[Instant | None, since(3)] = None
    """Up to where the job's ticks had been decided when `next_due` was worked out."""
    needs_own_user: Annotated[bool, since(4)] = False
    foreign_tags: Annotated[tuple[str, ...], since(4)] = ()
    """See `JobRights`."""
    resumes: Annotated[tuple[str, ...], since(4)] = ()
    """Names of upstream jobs whose suspended dependencies count again."""
    keeps_downstream: Annotated[tuple[str, ...] | None, since(4)] = None
    """If set, the dependencies on this job are suspended, except in the jobs with these IDs."""


class PauseJob(Command, frozen=True, kw_only=True, tag="PauseJob"):
    """Pause or resume a job; its ticks go on being decided, as skipped."""

    job_id: str
    paused: bool


class DeleteJob(Command, frozen=True, kw_only=True, tag="DeleteJob"):
    """Remove a job; what waits is skipped as deleted, with `kill` what runs is ended."""

    job_id: str
    kill: bool = False
    expect_version: int | None = None
    suspends: Annotated[tuple[str, ...], since(4)] = ()
    """IDs of downstream jobs whose dependencies are suspended instead of preventing the deletion."""


class TriggerRun(Command, frozen=True, kw_only=True, tag="TriggerRun"):
    """Ask for a run now. The same run id or idempotency key twice gives the first run."""

    job_id: str
    run_id: str
    environment: dict[str, str] = {}  # noqa: RUF012  # a struct: each gets a copy
    node: str = ""
    idempotency_key: str = ""
    fire_dependents: bool = True
    secrets: Annotated[tuple[GivenSecret, ...], since(2)] = ()
    address_id: Annotated[str, since(2)] = ""
    """The job's secret address through which it was asked for."""
    run_at: Annotated[Instant | None, since(2)] = None
    """Not now, but then."""
    given: Annotated[GivenFiles | None, since(2)] = None
    request_digest: Annotated[str, since(4)] = ""
    """Identifies the request: a known idempotency key with another digest is refused."""


class DecideApproval(Command, frozen=True, kw_only=True, tag="DecideApproval"):
    """Let a run start that waits for approval, or end it. With it all that the same wish made."""

    needs_level = 2

    run_id: str
    is_approved: bool
    note: str = ""


class ReportRun(Command, frozen=True, kw_only=True, tag="ReportRun"):
    """Say how a job does that runs elsewhere."""

    needs_level = 2

    job_id: str
    address_id: str
    event: Literal["start", "success", "failure"]
    exit_code: int | None = None


class Decision(Part, frozen=True, kw_only=True):
    """What becomes of one tick on one target."""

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
    """What the leader saw that made it decide so."""
    environment: Annotated[dict[str, str], since(2)] = {}  # noqa: RUF012  # as above
    """Values that parameters have because of the schedule that made it due."""
    is_deferred: Annotated[bool, since(4)] = False
    """Queued behind an active run instead of skipped; see `croncord.domain.runs.deferral`."""


class JobDecisions(Part, frozen=True, kw_only=True):
    """All decisions of one job up to its next tick.

    Refused when the job has another version, or its first undecided tick is not `due`.
    """

    job_id: str
    job_version: int
    due: Instant
    next_due: Instant | None
    decisions: tuple[Decision, ...]


class DecideTicks(LeaderCommand, frozen=True, kw_only=True, tag="DecideTicks"):
    """A batch of decisions over several jobs."""

    jobs: tuple[JobDecisions, ...]


class Assignment(Part, frozen=True, kw_only=True):
    """A waiting run gets a node."""

    run_id: str
    attempt: int
    node: str
    replicas: tuple[str, ...] = ()


class AssignRuns(LeaderCommand, frozen=True, kw_only=True, tag="AssignRuns"):
    """Give pending runs to nodes; also takes them from nodes that went down before claiming."""

    assignments: tuple[Assignment, ...]


class Conclusion(Part, frozen=True, kw_only=True):
    """An end that the leader declares: skipped, missed or lost."""

    run_id: str
    attempt: int
    state: RunState
    """Skipped, missed or lost."""
    reason: KnownReason
    detail: str = ""


class ConcludeRuns(LeaderCommand, frozen=True, kw_only=True, tag="ConcludeRuns"):
    """End runs by decision of the leader."""

    conclusions: tuple[Conclusion, ...]


class MarkNodes(LeaderCommand, frozen=True, kw_only=True, tag="MarkNodes"):
    """Record which nodes answer."""

    up: tuple[str, ...] = ()
    down: tuple[str, ...] = ()


class Claim(Part, frozen=True, kw_only=True):
    """A node takes an attempt that was assigned to it."""

    run_id: str
    attempt: int


class ClaimRuns(Command, frozen=True, kw_only=True, tag="ClaimRuns"):
    """The node is about to start these; accepted only while they are still assigned to it."""

    node: str
    claims: tuple[Claim, ...]


class ReconnectRuns(Command, frozen=True, kw_only=True, tag="ReconnectRuns"):
    """A node is back with attempts that were taken for lost and still run."""

    needs_level = 2

    node: str
    claims: tuple[Claim, ...]


class RunResult(Part, frozen=True, kw_only=True):
    """How an attempt ended, as its node saw it."""

    run_id: str
    attempt: int
    state: RunState
    """Succeeded, failed, timed out, killed, or lost when the node cannot tell."""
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
    """Results from a node; also of runs that were declared lost."""

    node: str
    results: tuple[RunResult, ...]


class LogClosure(Part, frozen=True, kw_only=True):
    """The agreed size and digest of the output of an attempt that was lost."""

    run_id: str
    attempt: int
    expect_sha256: str = ""
    """What was agreed so far, nothing at first: the first of two that expect the same wins."""
    log: LogInfo


class CloseLogs(Command, frozen=True, kw_only=True, tag="CloseLogs"):
    """Agree on outputs whose writer was lost; or, when it came back with more, on the rest."""

    closures: tuple[LogClosure, ...]


class RequestKill(Command, frozen=True, kw_only=True, tag="RequestKill"):
    """Ask for the end of a run. A pending one ends at once; asking again changes nothing."""

    run_id: str
    grace_seconds: int | None = None
    reason: KnownReason = Reason.REQUESTED


class ReportKill(Command, frozen=True, kw_only=True, tag="ReportKill"):
    """The node has sent the first signal."""

    node: str
    run_id: str
    attempt: int
    signalled_at: Instant


class PutNode(Command, frozen=True, kw_only=True, tag="PutNode"):
    """A node introduces itself, or says what changed about it."""

    node: Node


class DrainNode(Command, frozen=True, kw_only=True, tag="DrainNode"):
    """Stop giving a node new runs, or start again."""

    name: Name
    draining: bool


class FreezeNode(Command, frozen=True, kw_only=True, tag="FreezeNode"):
    """Note that a node is about to be frozen in a drill; changes nothing."""

    name: Name
    seconds: int


class SetLogLevel(Command, frozen=True, kw_only=True, tag="SetLogLevel"):
    """Have a node say more or less about itself, for a while; an empty level is its settings'."""

    name: Name
    level: LogLevel | Literal[""]
    until: Instant | None = None


class RemoveNode(Command, frozen=True, kw_only=True, tag="RemoveNode"):
    """Forget a node and never take its disk back; refused while it runs something.

    The leader then takes it out of the voters.
    """

    name: Name
    force: bool = False
    """Also when it has runs in hand; they are lost, or launched elsewhere as their jobs say."""
    deregisters: Annotated[bool, since(4)] = False
    """Whether an ephemeral worker leaves by itself, because it shuts down or has been down too long."""
    revokes_token: Annotated[bool, since(4)] = False
    """Also delete the join token that admitted the node, so that it has no time to join again."""


class PutJoinToken(Command, frozen=True, kw_only=True, tag="PutJoinToken"):
    """Store a right to join; those that expired are dropped."""

    token: JoinToken


class RevokeJoinToken(Command, frozen=True, kw_only=True, tag="RevokeJoinToken"):
    """Delete a join token. The nodes that it admitted stay."""

    needs_level = 4

    token_id: str


class AdmitNode(Command, frozen=True, kw_only=True, tag="AdmitNode"):
    """Let a machine in that asked with a token, or with the cluster secret when there is no token.

    The same request twice changes nothing. Refused under the name of a node that answers.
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
    """Stop or resume all launching; due ticks are skipped as cluster_paused."""

    paused: bool


class SetLabelLimits(Command, frozen=True, kw_only=True, tag="SetLabelLimits"):
    """Replace the limits on runs per label: `gpu=a100` to how many at once on all such nodes."""

    limits: dict[str, int]


class PutCalendar(Command, frozen=True, kw_only=True, tag="PutCalendar"):
    """Create a calendar, or replace it; ticks that are decided stay as they are."""

    calendar: CalendarSpec
    source: Annotated[CalendarSource | None, since(2)] = None


class RecordCalendar(LeaderCommand, frozen=True, kw_only=True, tag="RecordCalendar"):
    """Take what the address of a calendar says now, or note that it could not be read."""

    needs_level = 2

    name: Name
    sealed: bytes
    """The address that was read; another one may have been set meanwhile."""
    periods: Annotated[tuple[Period, ...], msgspec.Meta(max_length=PERIODS_MAX)] | None = None
    """None: as they were."""
    error: str = ""


class DeleteCalendar(Command, frozen=True, kw_only=True, tag="DeleteCalendar"):
    """Remove a calendar; refused while a job names it."""

    name: Name


class PutView(Command, frozen=True, kw_only=True, tag="PutView"):
    """Save a view for who asks."""

    view: SavedView


class DeleteView(Command, frozen=True, kw_only=True, tag="DeleteView"):
    """Forget a view of who asks."""

    listing: Listing
    name: Name


class RaiseLevel(LeaderCommand, frozen=True, kw_only=True, tag="RaiseLevel"):
    """Let fields, commands and rules count that came with a level, now that all members know it."""

    level: int


class InitCluster(Command, frozen=True, kw_only=True, tag="InitCluster"):
    """Agree on what the cluster needs once; the first one wins."""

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
    """Return the command's bytes: one version byte, then msgpack without what is as usual.

    They are read back once, because an entry that is agreed and cannot be read stops every node.
    Raises Invalid naming the field that does not fit.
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
    """Read what `encode_command` wrote.

    Raises ValueError (or msgspec's subclass of it) for anything else.
    """
    if data[:1] != _VERSION:
        raise ValueError(
            f"command version {data[:1].hex() or 'missing'} is not supported; upgrade this node"
        )
    return _decoder.decode(memoryview(data)[1:])
