# Replicated state: CONTRIBUTING.md says how to change it.
"""A run: one row of the launch ledger, and what its id is made of."""

import base64
import hashlib
from datetime import UTC, datetime, timedelta
from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.feature_level import since
from croncord.domain.model import Instant, Value
from croncord.domain.runs.approval import Request
from croncord.domain.runs.lifecycle import (
    OPEN_STATES,
    KnownReason,
    KnownTrigger,
    MaybeReason,
    Reason,
    RunState,
)

FILES_FROM: Final = 0x8000
"""The numbers from here on are no attempts: what is kept under them are the files that one left, and
under the first of them those that the run was given."""


class LogInfo(Value, frozen=True, kw_only=True):
    """What is known about a run's output, once its node has closed it."""

    bytes: int = 0
    lines: int = 0
    truncated_bytes: int = 0
    sha256: str = ""
    complete: bool = False
    recovered: Literal["", "quorum", "partial"] = ""
    """How the cluster agreed on it when its node was lost: from enough copies that nothing which
    was confirmed is missing, or from fewer. Empty when the node that wrote it closed it."""


class RunFiles(Value, frozen=True, kw_only=True):
    """What a script left in `$CRONCORD_FILES`; see `croncord.protocol.artifacts`."""

    count: int = 0
    bytes: int = 0
    left_out: int = 0
    """So many were not kept: they are beyond a limit, or no regular files."""
    stored: LogInfo = LogInfo()
    """What is agreed about the output that holds them; without a digest there is none."""


NO_FILES: Final = RunFiles()
"""One object wherever a run left none: as the default itself it is left out of what older nodes read."""


class GivenFiles(Value, frozen=True, kw_only=True):
    """The files that somebody started a run with; see `croncord.service.runs.input_files`."""

    run: str
    """The run under whose id they are kept: of those on several nodes, the first."""
    names: dict[str, str]
    """By parameter."""
    files: RunFiles
    replicas: tuple[str, ...]
    """Nodes that keep them, the one that took them first."""


class Messages(Value, frozen=True, kw_only=True):
    """The annotations, outputs and progress that a script reported."""

    progress: float | None = None
    """Percent."""
    metrics: dict[str, float] = msgspec.field(default_factory=dict)
    notices: tuple[str, ...] = ()
    """The last ones."""
    outputs: dict[str, str] = msgspec.field(default_factory=dict)
    """Passed on to the runs of jobs that run after this one."""
    sealed_outputs: Annotated[dict[str, bytes], since(4)] = msgspec.field(default_factory=dict)
    """The encrypted true values of the outputs that masking changed."""
    sealed_for: Annotated[tuple[str, ...] | None, since(4)] = None
    """Unless None, a job with tags gets these values only if it has one of these tags."""
    rejected_outputs: Annotated[dict[str, str], since(4)] = msgspec.field(default_factory=dict)
    """Outputs that were not accepted, each with the cause."""


class Kill(Value, frozen=True, kw_only=True):
    """A request to end a run and how far it got."""

    requested_at: datetime
    by: str
    grace_seconds: int
    reason: KnownReason = Reason.REQUESTED
    signalled_at: datetime | None = None
    confirmed_at: datetime | None = None
    survivors: tuple[int, ...] = ()
    """Process ids that were still alive when the node gave up."""


class Attempt(Value, frozen=True, kw_only=True):
    """One earlier launch of a run."""

    number: int
    node: str
    state: RunState
    reason: MaybeReason = None
    due_at: datetime | None = None
    claimed_at: datetime | None = None
    started_at: datetime | None = None
    finished_at: datetime | None = None
    exit_code: int | None = None
    signal: int | None = None
    log: LogInfo = LogInfo()
    files: Annotated[RunFiles, since(2)] = NO_FILES
    replicas: tuple[str, ...] = ()

    @property
    def lacks_log(self) -> bool:
        """Whether it was lost and nothing is agreed about its output yet."""
        return self.state is RunState.LOST and bool(self.claimed_at) and not self.log.sha256


class Reconnected(Value, frozen=True, kw_only=True):
    """A run that was taken for lost, and whose node came back with it or with its result."""

    lost_at: Instant
    at: Instant
    had_ended: bool = False
    """Whether its row had ended as lost: what follows from an end has happened then."""


class Approval(Value, frozen=True, kw_only=True):
    """The word of a second person, without which a run that was started by hand waits."""

    role: Literal["operator", "admin"]
    """What they must be for the job."""
    asked_by: str
    """Who cannot approve it: who started it, or who made the secret address that did."""
    until: Instant
    """Then the run is skipped."""
    by: str = ""
    """Who approved it."""
    at: Instant | None = None


PARAMETER_SEAL: Final = "parameter:"
"""Before the name under which a value is sealed, so that none can pass for a secret of the cluster."""


class GivenSecret(Value, frozen=True, kw_only=True):
    """The value of a secret parameter, sealed with a key of the cluster secret."""

    name: str
    sealed: bytes


class Inherited(Value, frozen=True, kw_only=True):
    """What the steps of a workflow run pass on; see `croncord.state.inheritance`."""

    values: dict[str, str] = msgspec.field(default_factory=dict)
    """The parameters that the workflow run was given, also those that only a later step declares."""
    generation: int = 0
    """Higher after each rerun in the workflow run. Unlike a timestamp, it survives a clock change."""
    changed_in: dict[str, int] = msgspec.field(default_factory=dict)
    """For each of the `values` that a rerun changed, the generation of that rerun."""
    secrets: tuple[GivenSecret, ...] = ()
    given: GivenFiles | None = None
    withheld: tuple[str, ...] = ()
    """The secret and file parameters that an earlier step could not pass on."""
    lane: str = ""
    """The path that led to this run, as `DIGEST OF THE JOBS/NODE/NODE`: a job can run several times
    in one workflow run. A rerun of any step on that path leads to a run in the same lane."""
    backfill: str = ""
    """The backfill that started the workflow run, as `backfill_key` names it."""
    request: Request | None = None
    """None if only the cluster itself caused the workflow run, for example by a schedule."""

    @property
    def is_backfill(self) -> bool:
        """Whether a backfill started the workflow run."""
        return bool(self.backfill)


def backfill_key(job_id: str, backfill_id: str) -> str:
    """Identify a backfill among those of all jobs; empty without a backfill id."""
    return f"{job_id}/{backfill_id}" if backfill_id else ""


NOTHING_INHERITED: Final = Inherited()


class Run(Value, frozen=True, kw_only=True):
    """One row of the launch ledger."""

    id: str
    job_id: str
    job: str
    job_version: int
    script_sha256: str
    nominal_time: datetime
    due_at: datetime
    """When it may start: the nominal time plus jitter, or after a retry's delay."""
    trigger: KnownTrigger
    state: RunState
    reason: MaybeReason = None
    by: str = ""
    """Who asked, for manual runs."""
    is_later: Annotated[bool, since(2)] = False
    """Asked for a later time, which has not come: it is in nobody's way, and follows its job until then."""
    is_deferred: Annotated[bool, since(4)] = False
    """Scheduled while another run was active; see `croncord.domain.runs.deferral`."""
    environment: dict[str, str] = msgspec.field(default_factory=dict)
    """Its parameters, and variables for this run only."""
    secrets: Annotated[tuple[GivenSecret, ...], since(2)] = ()
    """Its secret parameters."""
    given: Annotated[GivenFiles | None, since(2)] = None
    approval: Annotated[Approval | None, since(2)] = None
    target: str = ""
    """The one node this row is for; empty when any matching node will do."""
    upstream: str = ""
    """The run of another job after whose end this one runs."""
    joined: Annotated[tuple[str, ...], since(2)] = ()
    """The runs of all jobs that it waited for, if it waited for several: `after_mode` all."""
    flow: Annotated[str, since(2)] = ""
    """The run that began the flow it belongs to; empty for that one, and for runs of level 1."""
    inherited: Annotated[Inherited, since(4)] = NOTHING_INHERITED
    rerun_of: Annotated[str, since(4)] = ""
    """The run that this one repeats and supersedes."""
    respects_pauses: Annotated[bool, since(4)] = False
    """Whether the webhook that started it has that option."""
    fire_dependents: bool = True
    """Whether jobs that run after this one do so when this run ends."""
    backfill: str = ""
    """Which backfill it belongs to."""
    max_parallel: int = 0
    """How many runs of its backfill may be in hand at once."""
    locks: tuple[str, ...] = ()
    """Held from the assignment to the end."""
    shard_index: int = 0
    shard_count: int = 1
    node: str | None = None
    attempt: int = 1
    attempts: tuple[Attempt, ...] = ()
    replicas: tuple[str, ...] = ()
    """Nodes that keep the output, the executing one first."""
    fence: int = 0
    decided_at: datetime
    decided_by: str = ""
    """`node:n1` for the leader that decided it, or who asked."""
    decided_term: int = 0
    assigned_at: datetime | None = None
    assigned_by: str = ""
    assigned_term: int = 0
    claimed_at: datetime | None = None
    claimed_by: Annotated[str, since(4)] = ""
    """The `Node.instance` that claimed the attempt. Set only when another process has replaced it."""
    started_at: datetime | None = None
    finished_at: datetime | None = None
    ended_by: str = ""
    """`node:n2` for the node that reported the end, or who declared it."""
    ended_term: int = 0
    exit_code: int | None = None
    signal: int | None = None
    cpu_seconds: float | None = None
    max_rss_bytes: int | None = None
    log: LogInfo = LogInfo()
    files: Annotated[RunFiles, since(2)] = NO_FILES
    kill: Kill | None = None
    reconnected: Annotated[Reconnected | None, since(2)] = None
    messages: Messages = Messages()
    excerpt: str = ""
    detail: str = ""
    """A sentence about the outcome, for instance why the script could not be started."""
    unusual: Annotated[str, since(2)] = ""
    """How it is far from the job's last runs; see `croncord.domain.notifications.anomalies`."""

    @property
    def flow_id(self) -> str:
        """Names what one trigger set off: it is the id of the run that began it."""
        return self.flow or self.id

    @property
    def slot(self) -> str:
        """Its lane and node: of a job's runs in one workflow run, the newest in each slot counts."""
        return f"{self.inherited.lane}/{self.target}" if self.target else self.inherited.lane

    @property
    def node_left(self) -> bool:
        """Whether its ephemeral worker left before it started. Outcomes do not count such a run."""
        return self.reason is Reason.NODE_LEFT

    @property
    def never_started(self) -> bool:
        """Whether it stands for a tick that launched nothing."""
        return self.state in (RunState.SKIPPED, RunState.MISSED)

    @property
    def is_open(self) -> bool:
        """Whether something can still happen to it."""
        return self.state in OPEN_STATES

    @property
    def lacks_log(self) -> bool:
        """Whether it was lost and nothing is agreed about its output yet."""
        return self.state is RunState.LOST and bool(self.claimed_at) and not self.log.sha256

    @property
    def is_active(self) -> bool:
        """Whether a node has it in hand: running, or assigned and about to start."""
        return self.is_open and self.node is not None

    @property
    def is_queued(self) -> bool:
        """Whether it waits for its turn or for a node."""
        is_free = self.state is RunState.PENDING and self.node is None
        return is_free and not self.awaits_approval

    @property
    def waits_deferred(self) -> bool:
        """Whether it is a deferred run that has never been assigned, and may still be skipped."""
        return self.is_deferred and self.attempt == 1 and self.is_queued

    @property
    def awaits_approval(self) -> bool:
        """Whether it waits for somebody's word."""
        asked = self.approval is not None and not self.approval.by
        return asked and self.state is RunState.PENDING


class StepEnd(Value, frozen=True, kw_only=True):
    """The end of one run that a join waits for."""

    run: str
    slot: str = ""
    result: Literal["success", "failure", "skipped", "node_left"]
    generation: int = 0
    decided_at: datetime | None = None


class FlowEnd(Value, frozen=True, kw_only=True):
    """How a job that others wait for ended in a flow."""

    run: str
    """Its last run that ended."""
    failed: dict[str, str] = msgspec.field(default_factory=dict)
    """Targets whose last run did not succeed, with that run; an empty one for any node."""
    steps: Annotated[tuple[StepEnd, ...], since(4)] = ()
    """The newest run of each slot. Replaces `failed`."""
    inherited: Annotated[Inherited, since(4)] = NOTHING_INHERITED
    """What those runs pass on."""


class Flow(Value, frozen=True, kw_only=True):
    """What is remembered of a flow for jobs that wait for all of several."""

    ends: dict[str, FlowEnd] = msgspec.field(default_factory=dict)
    """By job id."""
    decided: tuple[str, ...] = ()
    """Ids of those jobs that were started or skipped in it: that happens once."""
    waiting: Annotated[tuple[str, ...], since(4)] = ()
    """Ids of the joins that wait only because a step further upstream is active."""


_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def milliseconds(instant: datetime) -> int:
    """Whole milliseconds since 1970 UTC, exact."""
    return (instant - _EPOCH) // timedelta(milliseconds=1)


def run_id(job_id: str, nominal_time: datetime, key: str = "tick", target: str = "") -> str:
    """Identity of a launch: the same tick has the same id, whoever decides it.

    `key` tells apart what shares a nominal time: "tick" for scheduled and caught-up ticks, the
    idempotency key for manual runs. The first 6 of 15 bytes are the nominal time in milliseconds,
    so ids sort by time. Encoded as base32hex (RFC 4648), lower case, 24 characters.
    Instants before 1970 sort as if they were that.
    """
    parts = "\x00".join((job_id, str(milliseconds(nominal_time)), key, target))
    digest = hashlib.blake2b(parts.encode(), digest_size=9).digest()
    stamp = max(0, milliseconds(nominal_time)).to_bytes(6, "big")
    return base64.b32hexencode(stamp + digest).decode().lower()
