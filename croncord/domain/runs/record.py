# Replicated state: CONTRIBUTING.md says how to change it.
"""Run records, their slots and run IDs."""

import base64
import hashlib
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime, timedelta
from itertools import accumulate
from typing import Annotated, Final, Literal, TypeVar

import msgspec

from croncord.domain.feature_level import since
from croncord.domain.model import Instant, Job, Value
from croncord.domain.runs.approval import Request
from croncord.domain.runs.lifecycle import (
    HOLDS,
    OPEN_STATES,
    KnownReason,
    KnownTrigger,
    MaybeReason,
    Reason,
    RunState,
    Trigger,
)
from croncord.domain.runs.wait import Wait

FILES_FROM: Final = 0x8000
"""Attempt numbers from here on are storage keys for artifacts; the first is for input files."""


class LogInfo(Value, frozen=True, kw_only=True):
    """Metadata of an attempt's log, set when the log is closed."""

    bytes: int = 0
    lines: int = 0
    truncated_bytes: int = 0
    sha256: str = ""
    complete: bool = False
    recovered: Literal["", "quorum", "partial"] = ""
    """How the log was recovered after its node was lost: from enough copies to include all
    confirmed data, or from fewer. Empty if the writing node closed it."""
    added_replica: Annotated[str, since(8)] = ""
    """The member that a worker has sent the log to, if that is none of the attempt's replicas."""


class Fault(Value, frozen=True, kw_only=True):
    """Why an attempt is no success, whatever its script's exit code means."""

    reason: KnownReason
    error: str


class RunFiles(Value, frozen=True, kw_only=True):
    """The artifacts that a script wrote to `$CRONCORD_FILES`; see `croncord.protocol.artifacts`."""

    count: int = 0
    bytes: int = 0
    left_out: int = 0
    """Number of files that were not stored, because they exceed a limit or are not regular
    files."""
    stored: LogInfo = LogInfo()
    """Metadata of the log entry that stores them; without a digest, nothing is stored."""


NO_FILES: Final = RunFiles()
"""Shared by all runs without artifacts. Only this exact object is omitted as the default when
encoding."""


class InputFiles(Value, frozen=True, kw_only=True):
    """The input files of a run; see `croncord.service.runs.input_files`."""

    run: str
    """ID of the run that stores them: the first one if the job runs on several nodes."""
    names: dict[str, str]
    """File names by parameter."""
    files: RunFiles
    replicas: tuple[str, ...]
    """Nodes that store them, starting with the one that received the upload."""


class Messages(Value, frozen=True, kw_only=True):
    """The annotations, outputs and progress that a script reported."""

    progress: float | None = None
    """Percent."""
    metrics: dict[str, float] = msgspec.field(default_factory=dict)
    notices: tuple[str, ...] = ()
    """Only the most recent ones."""
    warnings: tuple[str, ...] = ()
    """The most recent `::warning` lines."""
    outputs: dict[str, str] = msgspec.field(default_factory=dict)
    """Passed to the runs of downstream jobs."""
    sealed_outputs: dict[str, bytes] = msgspec.field(default_factory=dict)
    """The encrypted true values of the outputs that masking changed."""
    sealed_for: tuple[str, ...] | None = None
    """Unless None, a job with tags gets these values only if it has one of these tags."""
    rejected_outputs: dict[str, str] = msgspec.field(default_factory=dict)
    """Outputs that were not accepted, each with the cause."""
    items: tuple[str, ...] = ()
    """The values of its `::item` lines; empty if `items_error` says why the list is invalid."""
    items_error: str = ""
    members: tuple[str, ...] = ()
    """Only in the record that stands for a run group: see `FanOutData.members`."""


class FanOutData(Value, frozen=True, kw_only=True):
    """The data that finished runs pass to the next step for fan-out."""

    items: tuple[str, ...] = ()
    items_error: str = ""
    members: tuple[str, ...] = ()
    """IDs of the group members that have outputs or artifacts."""


class Kill(Value, frozen=True, kw_only=True):
    """A request to kill a run, and its progress."""

    requested_at: datetime
    by: str
    grace_seconds: int
    reason: KnownReason = Reason.REQUESTED
    signalled_at: datetime | None = None
    confirmed_at: datetime | None = None
    survivors: tuple[int, ...] = ()
    """Process ids that were still alive when the node gave up."""
    is_confirmed_by_runtime: bool = False


EXECUTION_CHARACTERS_MAX: Final = 1000


class Execution(Value, frozen=True, kw_only=True):
    """The execution context of an attempt. Empty fields were left to a container image or a secret.

    The defaults are the usual values, which therefore take no space in a record.
    """

    user: str = ""
    directory: str = ""
    interpreter: str = "/bin/bash"
    path: str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

    def bounded(self) -> "Execution":
        """Return it with short, valid Unicode; a `#!` line can contain any bytes."""
        fields = {
            name: text[:EXECUTION_CHARACTERS_MAX].encode(errors="replace").decode()
            for name, text in msgspec.structs.asdict(self).items()
        }
        return Execution(**fields)


class AttemptDetails(Value, frozen=True, kw_only=True):
    """More fields of `Attempt`, which cannot have more than 15."""

    cpu_seconds: float | None = None
    max_rss_bytes: int | None = None
    error: str = ""
    execution: Execution | None = None


NO_DETAILS: Final = AttemptDetails()


class Attempt(Value, frozen=True, kw_only=True):
    """An earlier attempt of a run. A retry moves the `Run` fields of the same names here."""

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
    files: RunFiles = NO_FILES
    replicas: tuple[str, ...] = ()
    image_digest: str = ""
    details: AttemptDetails = NO_DETAILS

    @property
    def lacks_log(self) -> bool:
        """Whether it was lost and its log has not been recovered yet."""
        return self.state is RunState.LOST and bool(self.claimed_at) and not self.log.sha256


class Reconnected(Value, frozen=True, kw_only=True):
    """Marks a lost run whose node reconnected, with the run still running or with its result."""

    lost_at: Instant
    at: Instant
    had_ended: bool = False
    """Whether the run had already finished as lost, with all the effects of finishing."""
    attempt: int = 1


class Approval(Value, frozen=True, kw_only=True):
    """The approval by a second user that a run must wait for."""

    role: Literal["operator", "admin"]
    """The role that the approver needs for the job."""
    asked_by: str
    """The requester, or the creator of the triggering webhook, who cannot approve the run."""
    until: Instant
    """The run is skipped if it is not approved by then."""
    by: str = ""
    """The approver."""
    at: Instant | None = None


PARAMETER_SEAL: Final = "parameter:"
"""Prefix of the encryption name, so that a parameter cannot pass for a stored secret."""


class GivenSecret(Value, frozen=True, kw_only=True):
    """The value of a secret parameter, encrypted with a key derived from the cluster secret."""

    name: str
    sealed: bytes


class Inherited(Value, frozen=True, kw_only=True):
    """The data that the steps of a workflow run pass on; see `croncord.state.workflows.inheritance`."""

    values: dict[str, str] = msgspec.field(default_factory=dict)
    """The parameters that the workflow run was given, also those that only a later step declares."""
    generation: int = 0
    """Higher after each rerun in the workflow run. Unlike a timestamp, it survives a clock change."""
    changed_in: dict[str, int] = msgspec.field(default_factory=dict)
    """For each of the `values` that a rerun changed, the generation of that rerun."""
    secrets: tuple[GivenSecret, ...] = ()
    given: InputFiles | None = None
    withheld: tuple[str, ...] = ()
    """The secret and file parameters that an earlier step could not pass on."""
    lane: str = ""
    """The path that led to this run, as `DIGEST OF THE JOBS/NODE/NODE`: a job can run several times
    in one workflow run. A rerun of any step on that path leads to a run in the same lane."""
    backfill: str = ""
    """The backfill that started the workflow run, as `backfill_key` names it."""
    request: Request | None = None
    """None if only the cluster itself caused the workflow run, for example by a schedule."""
    follows_work: bool = False
    """Whether an earlier step did work or failed, so that `always` steps have to clean up."""
    is_from_operator: Annotated[bool, since(8)] = False
    """Whether its values come from someone who must not get a node's privileges."""

    @property
    def is_backfill(self) -> bool:
        return bool(self.backfill)


def backfill_key(job_id: str, backfill_id: str) -> str:
    """Identify a backfill among those of all jobs; empty without a backfill id."""
    return f"{job_id}/{backfill_id}" if backfill_id else ""


NOTHING_INHERITED: Final = Inherited()


class Turn(Value, frozen=True, kw_only=True):
    """A group member's permission to start, and the rules under which its failure counts."""

    given_at: datetime | None = None
    is_canary: bool = False
    max_failures: int | None = None
    expects_node: bool = False
    """Set if the member has missed its node, and that counts as a failure."""


Variant = Literal["", "empty_list", "nothing_after_failure", "member_after_failure"]
"""`member_after_failure`: a run group did work, but has a `nothing_after_failure` member."""


class Run(Value, frozen=True, kw_only=True):
    """A run record."""

    id: str
    job_id: str
    job: str
    job_version: int
    script_sha256: str
    image: str = ""
    """The job's `container.image`. The record outlives the job version that names it."""
    image_digest: str = ""
    """The digest that `image` resolved to in this attempt. It arrives with the result."""
    nominal_time: datetime
    business_date: date | None = None
    """The date that it processes."""
    is_date_given: bool = False
    """Whether the request for its workflow run named that date."""
    due_at: datetime
    """Earliest start: the scheduled time plus jitter, or the end of the retry delay."""
    trigger: KnownTrigger
    state: RunState
    reason: MaybeReason = None
    variant: Variant = ""
    """Selects a row of the status table where the reason, which clients rely on, has several."""
    by: str = ""
    """The requester of a manual run."""
    is_later: bool = False
    """A delayed run that is not due yet. Until then, it blocks no run and follows edits to its
    job."""
    is_deferred: bool = False
    """Scheduled while another run was active; see `croncord.domain.runs.deferral`."""
    was_held: bool = False
    """Released from a hold; see `croncord.state.runs.holds`."""
    delegated_to: str = ""
    """The node that starts the first attempt itself, because the job is autonomous."""
    report_by: Instant | None = None
    """Set while it is pending and unreported: the time at which it becomes lost."""
    late_report: Literal["", "older", "newest"] = ""
    """Set if it was reported in a backlog: `older` if its node had started a later run by then."""
    environment: dict[str, str] = msgspec.field(default_factory=dict)
    """Its parameters, and variables for this run only."""
    secrets: tuple[GivenSecret, ...] = ()
    """Its secret parameters."""
    given: InputFiles | None = None
    approval: Approval | None = None
    wait: Wait | None = None
    target: str = ""
    """The node that it must run on; empty for any matching node."""
    item: str = ""
    """Its entry of the job's `for_each` list."""
    upstream: str = ""
    """The upstream run that triggered this one."""
    joined: tuple[str, ...] = ()
    """With `after_mode` all, the upstream runs that it waited for."""
    upstream_members: tuple[str, ...] = ()
    """The members of upstream run groups that have outputs or artifacts."""
    flow: str = ""
    """The first run of its workflow run; empty for that run itself, and in some old records."""
    inherited: Inherited = NOTHING_INHERITED
    rerun_of: str = ""
    """The run that this one repeats and supersedes."""
    respects_pauses: bool = False
    """Whether the webhook that started it has that option."""
    fire_dependents: bool = True
    """Whether its end triggers downstream jobs."""
    backfill: str = ""
    """ID of its backfill."""
    max_parallel: int = 0
    """Maximum number of concurrent runs of its backfill."""
    locks: tuple[str, ...] = ()
    """Held from the assignment to the end."""
    group: str = ""
    """ID of its run group, if the job has `for_each` or `rollout`."""
    repeats_failure: bool = False
    """The group member repeats one that failed, so an unavailable node does not excuse it."""
    turn: Turn | None = None
    shard_index: int = 0
    shard_count: int = 1
    node: str | None = None
    attempt: int = 1
    attempts: tuple[Attempt, ...] = ()
    replicas: tuple[str, ...] = ()
    """Nodes that store the logs, starting with the executing node."""
    fence: int = 0
    decided_at: datetime
    decided_by: str = ""
    """The leader that created it, such as `node:n1`, or the requester."""
    decided_term: int = 0
    assigned_at: datetime | None = None
    assigned_by: str = ""
    assigned_term: int = 0
    claimed_at: datetime | None = None
    claimed_by: str = ""
    """The `Node.instance` that claimed the attempt. Set only when another process has replaced it."""
    started_at: datetime | None = None
    finished_at: datetime | None = None
    ended_by: str = ""
    """The node that reported the end, such as `node:n2`, or the actor that declared it."""
    ended_term: int = 0
    exit_code: int | None = None
    signal: int | None = None
    cpu_seconds: float | None = None
    max_rss_bytes: int | None = None
    log: LogInfo = LogInfo()
    files: RunFiles = NO_FILES
    kill: Kill | None = None
    reconnected: Reconnected | None = None
    messages: Messages = Messages()
    excerpt: str = ""
    error: str = ""
    """The error of a failed attempt. Older records lack it, so read it with `error_of`."""
    execution: Execution | None = None
    detail: str = ""
    """A sentence about the outcome, for instance why the script could not be started."""
    unusual: str = ""
    """Description of how it deviates from the job's recent runs; see `Finding`."""

    def unassigned(self) -> "Run":
        return msgspec.structs.replace(
            self, node=None, replicas=(), assigned_at=None, assigned_by="", assigned_term=0
        )

    @property
    def flow_id(self) -> str:
        """ID of its workflow run, which is the ID of the first run in it."""
        return self.flow or self.id

    @property
    def slot(self) -> str:
        """Its lane and node or item: of a job's runs in a workflow run, each slot's newest counts."""
        if self.item:
            return f"{self.inherited.lane}/#{self.shard_index}"
        return f"{self.inherited.lane}/{self.target}" if self.target else self.inherited.lane

    @property
    def required_node(self) -> str:
        """Its target, or the node that has the files that it waited for; empty for any node."""
        return self.target or (self.wait.node if self.wait else "")

    @property
    def node_left(self) -> bool:
        """Whether its ephemeral worker left before it started. Outcomes do not count such a run."""
        return self.reason is Reason.NODE_LEFT

    @property
    def did_work(self) -> bool:
        """Whether it succeeded, and not merely because it had nothing to do."""
        return self.state is RunState.SUCCEEDED and not self.had_no_work

    @property
    def had_no_work(self) -> bool:
        """Whether its script, its list or an upstream job had nothing to do."""
        return self.reason is Reason.NOTHING_TO_DO or self.variant == "nothing_after_failure"

    @property
    def needs_cleanup(self) -> bool:
        """Whether `always` steps start even after steps that are omitted because it had no work."""
        return self.inherited.follows_work or self.variant == "nothing_after_failure"

    @property
    def never_started(self) -> bool:
        """Whether it was skipped or missed."""
        return self.state in (RunState.SKIPPED, RunState.MISSED)

    @property
    def is_unreported(self) -> bool:
        """Whether only its node knows what has happened."""
        return self.reason is Reason.UNREPORTED

    def corrects(self, other: "Run") -> bool:
        """Whether it replaces another final record of the same run, whichever arrives first."""
        if other.is_unreported:
            return not self.is_unreported
        # A removed host has started the time, and has reported that after it joined again.
        return other.never_started and bool(self.delegated_to and self.claimed_at)

    @property
    def is_withdrawable(self) -> bool:
        """Whether its script cannot have started, so that it may be assigned, held or skipped."""
        return self.state is RunState.PENDING and self.reason is not Reason.UNREPORTED

    @property
    def is_missed_ping(self) -> bool:
        return self.state is RunState.MISSED and self.trigger is Trigger.ELSEWHERE

    @property
    def was_passed_over(self) -> bool:
        """Whether it is a step that was skipped because of an upstream job's result."""
        reasons = Reason.DEPENDENCY_FAILED, Reason.NOTHING_TO_DO
        return self.state is RunState.SKIPPED and self.reason in reasons

    @property
    def returns_file(self) -> bool:
        """Whether it has left its new file to the next run. A group keeps it to continue."""
        is_new = self.wait is not None and any(it.takes_new_file for it in self.wait.conditions)
        return is_new and self.never_started and not self.attempts and not self.group

    @property
    def is_open(self) -> bool:
        """Whether it is queued or running."""
        return self.state in OPEN_STATES

    @property
    def lacks_log(self) -> bool:
        """Whether it was lost and its log has not been recovered yet."""
        return self.state is RunState.LOST and bool(self.claimed_at) and not self.log.sha256

    @property
    def kill_proof(self) -> Literal["tree", "runtime"] | None:
        """The evidence that a kill ended all of the run's work."""
        kill = self.kill
        if kill is None or kill.confirmed_at is None or kill.survivors or self.started_at is None:
            return None
        return "runtime" if kill.is_confirmed_by_runtime else "tree"

    @property
    def is_kill_unconfirmed(self) -> bool:
        """Whether it ended without a confirmation of its kill, and none is expected any more."""
        may_follow = self.is_open or self.reason is Reason.NODE_DOWN
        return self.kill is not None and self.kill.confirmed_at is None and not may_follow

    @property
    def has_node(self) -> bool:
        """Whether it is running, or assigned to a node and about to start."""
        return self.is_open and self.node is not None

    def is_assigned_to(self, node: str) -> bool:
        """Whether the leader has given the node this attempt, which it may still have to start.

        A reported or reconnected attempt is on its node only because the node says so.
        """
        if self.reconnected is not None and self.reconnected.attempt == self.attempt:
            return False
        return self.is_open and self.node == node and self.assigned_at is not None

    @property
    def is_queued(self) -> bool:
        """Whether it waits for other runs of its job, for locks or for a node."""
        return not self.lacks_turn and self._is_ready and self.reason not in HOLDS

    @property
    def is_held(self) -> bool:
        """Whether a pause, a calendar or its rollout keeps it from starting."""
        return self.state is RunState.PENDING and self.reason in HOLDS

    @property
    def is_node_of_group(self) -> bool:
        """Whether it is one node's run in a rollout of an every-node job."""
        return bool(self.group and self.target) and not self.item

    @property
    def lacks_turn(self) -> bool:
        return bool(self.group) and self.turn is None

    @property
    def awaits_turn(self) -> bool:
        """Whether it is a group member that waits for nothing but its turn."""
        return self.lacks_turn and self._is_ready

    @property
    def _is_ready(self) -> bool:
        is_free = self.node is None and self.is_withdrawable
        return is_free and not self.awaits_approval and not self.is_waiting

    @property
    def is_waiting(self) -> bool:
        """Whether it waits for `wait_for` conditions, which come after a delay and an approval."""
        if self.wait is None or self.wait.end is not None:
            return False
        return self.state is RunState.PENDING and not self.is_later and not self.awaits_approval

    @property
    def waits_deferred(self) -> bool:
        """Whether it is a deferred run that has never been assigned, and may still be skipped."""
        return self.is_deferred and self.attempt == 1 and self.is_queued

    @property
    def awaits_approval(self) -> bool:
        asked = self.approval is not None and not self.approval.by
        return asked and self.state is RunState.PENDING


class StepEnd(Value, frozen=True, kw_only=True):
    """The end of one run that a join waits for."""

    run: str
    slot: str = ""
    result: Literal["success", "failure", "skipped", "nothing", "not_needed", "empty", "node_left"]
    """With `not_needed`, the step may have no run; `run` is then one further upstream."""
    generation: int = 0
    decided_at: datetime | None = None
    handover: FanOutData | None = None


class UpstreamResult(Value, frozen=True, kw_only=True):
    """The result of an upstream job in a workflow run, stored for joins."""

    run: str
    """Its last finished run."""
    failed: dict[str, str] = msgspec.field(default_factory=dict)
    """The last run of each target on which it did not succeed; an empty key means any node."""
    steps: tuple[StepEnd, ...] = ()
    """The newest run of each slot. Replaces `failed`."""
    inherited: Inherited = NOTHING_INHERITED
    """The data that those runs pass on."""


class WorkflowState(Value, frozen=True, kw_only=True):
    """The state of a workflow run for joins: jobs that wait for all of their upstream jobs."""

    ends: dict[str, UpstreamResult] = msgspec.field(default_factory=dict)
    """By job id."""
    decided: tuple[str, ...] = ()
    """IDs of the joins that were started or skipped, which happens only once."""
    waiting: tuple[str, ...] = ()
    """Ids of the joins that wait only because a step further upstream is active."""
    unmerged: int = 0
    """The number of per-node results that are not in `ends` yet; see `UNMERGED_ENDS`."""


T = TypeVar("T")


def newest_in_slots(ordered: Sequence[T], slot_of: Callable[[T], str]) -> list[T]:
    """Return the last item of each slot, in the given order.

    A slot also stands for the more specific ones, `a` for `a/n1` and `a/n2`: a step that is skipped
    has one run record, and its rerun has one per node.
    """
    later: set[str] = set()
    above_later: set[str] = set()
    kept: list[T] = []
    for item in reversed(ordered):
        slot = slot_of(item)
        above = slots_above(slot)
        if slot not in later and slot not in above_later and later.isdisjoint(above):
            kept.append(item)
        later.add(slot)
        above_later.update(above)
    return kept[::-1]


def slots_above(slot: str) -> list[str]:
    """Return the slots that include this one: `a` and `a/n1` for `a/n1/n2`."""
    return list(accumulate(slot.split("/")[:-1], "{}/{}".format))


def slots_overlap(first: str, second: str) -> bool:
    """Return whether two slots are the same, or one includes the other."""
    return f"{first}/".startswith(f"{second}/") or f"{second}/".startswith(f"{first}/")


_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def milliseconds(instant: datetime) -> int:
    """Return the exact number of whole milliseconds since the Unix epoch."""
    return (instant - _EPOCH) // timedelta(milliseconds=1)


def run_id(job_id: str, nominal_time: datetime, key: str = "tick", target: str = "") -> str:
    """Return a deterministic run ID, so that every leader computes the same one.

    `key` distinguishes runs with the same scheduled time: "tick" for scheduled and catch-up runs,
    the idempotency key for manual runs. The first 6 of 15 bytes are the scheduled time in
    milliseconds (0 before 1970), so IDs sort by time. The encoding is lowercase base32hex (RFC
    4648), 24 characters.
    """
    parts = "\x00".join((job_id, str(milliseconds(nominal_time)), key, target))
    digest = hashlib.blake2b(parts.encode(), digest_size=9).digest()
    stamp = max(0, milliseconds(nominal_time)).to_bytes(6, "big")
    return base64.b32hexencode(stamp + digest).decode().lower()


def time_of_run_id(identifier: str) -> datetime:
    stamp = base64.b32hexdecode(identifier, casefold=True)[:6]
    return _EPOCH + timedelta(milliseconds=int.from_bytes(stamp, "big"))


def tick_key(set_back_at: datetime | None) -> str:
    return f"tick after {milliseconds(set_back_at)}" if set_back_at else "tick"


def recurs_since(job: Job, tick: datetime) -> datetime | None:
    """Return when the clock was set back, if that makes a scheduled time occur again."""
    back = job.set_back
    return back.at if back and back.at < tick <= back.until else None


def tick_run_id(job: Job, tick: datetime, target: str = "") -> str:
    """Return the deterministic run ID for a scheduled time. One that recurs gets another ID."""
    return run_id(job.id, tick, tick_key(recurs_since(job, tick)), target)
