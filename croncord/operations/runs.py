"""API operations for runs, their logs and their workflows."""

from datetime import datetime
from typing import Annotated, Final, Literal

import msgspec

from croncord.domain.model import Value
from croncord.domain.runs.lifecycle import LOGS_NOT_STORED
from croncord.domain.runs.outcome import WorkflowState
from croncord.operations import Input, Operation, ReadInput, Time, View

WAIT_SECONDS_MAX: Final = 3600

WaitSeconds = Annotated[int, msgspec.Meta(ge=0, le=WAIT_SECONDS_MAX)]
Count = Annotated[int, msgspec.Meta(ge=0, le=2**53)]
RunId = Annotated[str, msgspec.Meta(title="RUN", description="run ID")]
Skipped = Literal["all", "none", "series", "unpaused"]


class KillBody(Value, frozen=True, kw_only=True):
    """Options for killing a run.

    `grace_seconds` is the time between SIGTERM and SIGKILL, and defaults to the job's setting.
    `group` kills all runs of the run's group; the run itself may have finished.
    """

    grace_seconds: Annotated[int, msgspec.Meta(ge=0, le=3600)] | None = None
    group: bool = False


class ResolveBody(Value, frozen=True, kw_only=True):
    """The actual result of a lost run, as determined by the user who resolves it."""

    state: Literal["succeeded", "failed"]
    note: Annotated[str, msgspec.Meta(max_length=1000)] = ""


class RefuseBody(Value, frozen=True, kw_only=True):
    """An optional note that explains why the run is rejected."""

    note: Annotated[str, msgspec.Meta(max_length=1000)] = ""


class JobFilterInput(ReadInput, frozen=True, kw_only=True):
    job: str = ""
    """Name or ID."""
    job_match: Literal["exact", "partial"] = "exact"
    """With `partial`, a `job` that names no job selects those whose name contains it, in any case."""
    tag: tuple[str, ...] = ()
    """Runs of the jobs that now have all of these tags."""


class RunsQuery(JobFilterInput, frozen=True, kw_only=True):
    state: tuple[str, ...] = ()
    reason: tuple[str, ...] = ()
    node: tuple[str, ...] = ()
    trigger: tuple[str, ...] = ()
    since: datetime | None = None
    """Scheduled time, inclusive."""
    until: datetime | None = None
    """Scheduled time, exclusive."""
    skipped: Skipped = "all"
    """Handling of skipped runs: `all` lists them, `none` omits them, and `series` summarizes long
    series in the response's `skipped`. `unpaused` is `series` without the runs of paused jobs."""
    limit: int = 100
    cursor: str = ""


class RunRead(ReadInput, frozen=True, kw_only=True):
    run: RunId


class RunQuery(RunRead, frozen=True, kw_only=True):
    wait: WaitSeconds = 0
    """Respond when the run has finished, after this many seconds at most."""


class LogQuery(RunRead, frozen=True, kw_only=True):
    stream: Literal["", "stdout", "stderr"] = ""
    offset: Count = 0
    """Number of bytes to skip. For an event stream, the ID of the last event received."""
    limit: Count | None = None
    tail: Count | None = None
    """Return only this many lines from the end."""
    attempt: Count | None = None
    follow: bool = False
    """Keep streaming until the run ends."""


class WorkflowQuery(ReadInput, frozen=True, kw_only=True):
    flow: RunId
    wait: WaitSeconds = 0
    """Respond when the workflow has finished, after this many seconds at most."""


class RunRef(Input, frozen=True, kw_only=True):
    run: RunId


class RunKill(RunRef, frozen=True, kw_only=True):
    body: KillBody = KillBody()


class RunRejection(RunRef, frozen=True, kw_only=True):
    body: RefuseBody = RefuseBody()


class RunResolution(RunRef, frozen=True, kw_only=True):
    body: ResolveBody


class LogView(View, frozen=True, kw_only=True):
    """Size, completeness and replication status of a run's logs."""

    bytes: int
    lines: int
    truncated_bytes: int
    sha256: str
    complete: bool
    recovered: str
    """`quorum` or `partial` if the run's node was lost and the log was recovered from replicas."""
    copies: list[str] | None
    """Nodes that confirmed they have a copy. Null in lists, which do not query the nodes."""
    unavailable: str | None
    """Why no node provides it: `deleted` to free disk space or by retention, `lost` on all nodes, or
    `unreachable` while a node that may have it is down. Null if it is available, and in lists."""
    confirmed_bytes: int | None
    """Bytes on disk on a majority of the log's replicas. Null in lists."""


class FilesView(View, frozen=True, kw_only=True):
    """Summary of a run's artifacts: the files that its script wrote to `$CRONCORD_FILES`.

    `left_out` counts the files that were not stored.
    """

    count: int
    bytes: int
    left_out: int


class Messages(View, frozen=True, kw_only=True):
    """The annotations, outputs and progress that a script reported.

    Secrets in `outputs` are masked. `rejected_outputs` has the cause for each output that was not accepted.
    """

    progress: float | None
    metrics: dict[str, float]
    notices: list[str]
    warnings: list[str]
    outputs: dict[str, str]
    rejected_outputs: dict[str, str]
    item_count: int
    """The number of distinct `::item` values."""
    items_error: str
    """Why the `::item` lines are not a valid list."""


class KillView(View, frozen=True, kw_only=True):
    """A request to kill a run, and the progress of that request."""

    requested_at: Time
    by: str
    grace_seconds: int
    reason: str
    signalled_at: Time | None
    confirmed_at: Time | None
    survivors: list[int]
    proof: str | None
    """The evidence that all work has ended: `tree` (no process of the script is left) or `runtime`
    (the container runtime confirmed it). Null if there is none, or if nothing had started."""
    is_unconfirmed: bool
    """Whether the run ended without a confirmation of the kill, so its work may still be running."""


class ApprovalView(View, frozen=True, kw_only=True):
    """Approval status of a manual run that requires approval.

    The run is skipped if it is not approved by the time in `until`.
    """

    role: str
    """Role required to approve: `operator` or `admin` of the job."""
    asked_by: str
    """The requester, who cannot approve the run."""
    until: Time
    by: str
    """The approver; empty until the run is approved."""
    at: Time | None


class ExecutionView(View, frozen=True, kw_only=True):
    """The user, working directory, interpreter and `PATH` that an attempt started with.

    A field is empty if the container image or a secret determined it.
    """

    user: str
    directory: str
    interpreter: str
    path: str


class AttemptView(View, frozen=True, kw_only=True):
    """An earlier attempt of a run that was retried."""

    number: int
    node: str
    state: str
    reason: str | None
    claimed_at: Time | None
    started_at: Time | None
    finished_at: Time | None
    duration_ms: int | None
    exit_code: int | None
    signal: int | None
    log: LogView
    files: FilesView
    image_digest: str
    error: str
    execution: ExecutionView | None


class ConditionView(View, frozen=True, kw_only=True):
    """One `wait_for` condition. It has neither `job` nor `file` if you cannot access the job."""

    job: str
    job_id: str
    date: str | None
    """The business date for which the job must succeed."""
    file: str
    met_at: Time | None
    met_by: str
    """The ID of the upstream run, or the path of the file."""
    status: str
    """Why it is not met, only when a single run is requested; or why its date may be incomplete."""
    run: str
    """The upstream run that met it, or that `status` refers to."""


class WaitView(View, frozen=True, kw_only=True):
    """A run's wait for other jobs and for files."""

    is_waiting: bool
    summary: str
    """While it waits: the open conditions and the end of the wait."""
    node: str
    """The node that found the files, and therefore executes the run."""
    conditions: list[ConditionView]
    until: Time | None
    end: str | None
    """`met`, `released` or `expired`."""
    ended_at: Time | None
    released_by: str


class RunView(View, frozen=True, kw_only=True):
    """A run record.

    `nominal_time` is the scheduled time, `flow` is the workflow ID, `given` lists the input files,
    and `files` summarizes the artifacts.
    """

    id: str
    job: str
    job_id: str
    job_version: int
    script_sha256: str
    image: str
    """The container image as the job names it; empty for a script that runs on the host."""
    image_digest: str
    """The digest of the image that the attempt used, as `sha256:...`. Set when the attempt ends."""
    nominal_time: Time
    business_date: str | None
    """The date that the run processes, such as `2027-01-31`."""
    due_at: Time
    trigger: str
    state: str
    reason: str | None
    by: str
    is_later: bool
    """Whether this is a manual run that waits for its requested start time."""
    detail: str
    unusual: str
    """Anomaly description, such as `took 4 s; 18 of the last 20 took 9 to 11 min`."""
    environment: dict[str, str]
    """Parameters and variables set for this run only."""
    secrets: list[str]
    """Names of its secret parameters; their values are never shown."""
    given: dict[str, str]
    """Input file names by parameter. They are listed as `PARAMETER/NAME` in the files of attempt
    0."""
    approval: ApprovalView | None
    wait: WaitView | None
    upstream: str
    """The run of the upstream job that triggered this run."""
    flow: str
    """The ID of the first run of the workflow run, or this run's own ID if that run is hidden."""
    rerun_of: str
    """The run that this run repeats and supersedes."""
    fire_dependents: bool
    backfill: str
    """Backfill ID."""
    locks: list[str]
    """Held from assignment until the run ends."""
    target: str
    delegated_to: str = ""
    """The node that starts the first attempt itself, if the job is autonomous."""
    item: str
    """Its entry of the job's `for_each` list."""
    group: str
    """ID of its run group, if the job has `for_each` or `rollout`."""
    is_canary: bool
    shard_index: int
    shard_count: int
    node: str | None
    replicas: list[str]
    """Nodes that should store the logs, starting with the executing node."""
    attempt: int
    attempts: list[AttemptView]
    fence: int
    decided_at: Time
    decided_by: str
    """The leader that scheduled the run, such as `node:n1`, or the requester."""
    decided_term: int
    assigned_at: Time | None
    assigned_by: str
    assigned_term: int
    claimed_at: Time | None
    started_at: Time | None
    finished_at: Time | None
    ended_by: str
    ended_term: int
    lost_at: Time | None
    """When the run was marked lost, if its node has since reconnected."""
    reconnected_at: Time | None
    """When the node reconnected with the run."""
    lateness_ms: int | None
    duration_ms: int | None
    exit_code: int | None
    signal: int | None
    cpu_seconds: float | None
    max_rss_bytes: int | None
    log: LogView
    files: FilesView
    kill: KillView | None
    messages: Messages
    excerpt: str
    error: str
    """One line that explains why the attempt failed or timed out, with secrets masked."""
    execution: ExecutionView | None
    """Set when the attempt ends. A stored attempt can lack it."""
    waits_for: str
    """Why a queued run has not started. Set only when a single run is requested."""
    node_warning: str = ""
    """Names the unreachable nodes that matter to the run. Not in lists."""
    hint: str = ""
    """What to do if the failure is the job's normal result. Set only when a single run is requested."""

    def storage_failure(self, attempt: int) -> str:
        """Say that an attempt's node could not store its logs, or return an empty string."""
        if attempt == self.attempt:
            return self.detail if LOGS_NOT_STORED in self.messages.warnings else ""
        for it in self.attempts:
            # Earlier attempts keep no warnings, but a log gets its digest when it is stored.
            if it.number == attempt and it.started_at and it.state != "lost" and not it.log.sha256:
                return LOGS_NOT_STORED
        return ""


class NodeRun(View, frozen=True, kw_only=True):
    """The current run on one node, or for one item."""

    id: str
    item: str
    node: str | None
    state: str


class OutcomeView(View, frozen=True, kw_only=True):
    """The outcome of a job on all nodes for one due time. Reruns replace the runs that they repeat.

    `state` is an active state until all runs have finished, and then the worst state. It is
    `incomplete` if the runs succeeded but some nodes have none. `run` is the ID of the run that decides
    the state. `summary` is a text such as "failed on 1 of 4 nodes".
    """

    state: str
    summary: str
    run: str
    runs: list[NodeRun]


class RunWithOutcome(RunView, frozen=True, kw_only=True):
    """A run record, with the `outcome` of its job on all nodes."""

    outcome: OutcomeView


class SeriesView(View, frozen=True, kw_only=True):
    """Summary of consecutive skipped runs in a run list.

    `after` is the ID of the run that precedes them in the list.
    """

    after: str
    count: int
    is_more: bool
    """Whether the series has more runs than `count`."""
    since: Time
    """Scheduled time of the oldest counted run."""
    until: Time
    """Scheduled time of the newest run."""
    job: str | None
    """Set if all runs belong to the same job."""
    reason: str | None
    """Set if all runs were skipped for the same reason."""


class RetentionNotice(View, frozen=True, kw_only=True):
    """A query reaches back to a time from which retention has deleted runs, or may have."""

    complete_since: Time
    """Retention has deleted no matching run that was scheduled at or after this time."""
    job: str
    """The name of the job with the shortest history."""
    jobs: int
    """The number of matching jobs whose history is incomplete."""
    field: str
    """The limit that caused it: `retention.days`, `retention.runs` or `retention.bytes`."""
    limit: int
    """The value that the limit had then."""
    message: str


class RunPage(View, frozen=True, kw_only=True):
    """A page of runs, sorted by scheduled time, newest first."""

    items: list[RunView]
    next_cursor: str | None
    skipped: list[SeriesView]
    """Long series of skipped runs, if the `skipped` parameter is `series` or `unpaused`."""
    retention: RetentionNotice | None = None
    """Set if this page reaches past the retained history."""


class FlowPart(View, frozen=True, kw_only=True):
    """A step of a workflow: one job and its runs in that workflow."""

    job: str
    job_id: str
    state: str
    """The state of the active run, otherwise the worst state. Without runs: `waiting`, or
    `not_started` if it will have none."""
    summary: str
    """For several runs, for example `failed on 1 of 4 nodes`; otherwise empty."""
    is_needed: bool
    """False if the step's condition was not met, so that it did not have to run."""
    after: list[str]
    """The upstream jobs in this workflow."""
    after_mode: str
    text: str
    """What it waits for, or why it did not start."""
    usual_ms: int | None
    """Typical duration; null if too few runs are known."""
    runs: list[RunView]
    """The newest first. Of run groups, up to 10 current members, failures first."""
    go_on_from: list[str]
    """IDs of the runs at which the workflow stopped and can be resumed."""


class FlowView(View, frozen=True, kw_only=True):
    """One execution of a workflow.

    It contains the first run and the downstream runs that it triggered, grouped into steps (`parts`).
    """

    flow: str
    state: str
    """`running`; `succeeded` if every step that had to run succeeded; otherwise `failed`."""
    outcome: WorkflowState
    """Like `state`, but `incomplete` if no step failed and a step was skipped or never started."""
    summary: str
    """For example `2 of 5 steps succeeded`."""
    nominal_time: Time
    parts: list[FlowPart]
    """In dependency order, upstream steps first."""
    is_more: bool
    """Whether the list of runs is truncated."""


LIST_RUNS = Operation(
    "GET /api/v1/runs",
    RunsQuery,
    RunPage,
    "List active and finished runs, sorted by scheduled time, newest first",
)
GET_RUN = Operation(
    "GET /api/v1/runs/{run}",
    RunQuery,
    RunWithOutcome,
    "Get a run, including the nodes that store its logs. Set `wait` to wait up to "
    "that many seconds for the job to finish on all nodes",
)
KILL_RUN = Operation(
    "POST /api/v1/runs/{run}/kill",
    RunKill,
    RunView,
    "Kill a running run or cancel a queued run. Repeating the request has no further effect",
    role="operator",
    status=202,
    is_idempotent=True,
)
APPROVE_RUN = Operation(
    "POST /api/v1/runs/{run}/approve",
    RunRef,
    RunView,
    "Approve a run that is waiting for approval. A token needs the scope `approve`. "
    "You cannot approve a run that you or a token that you created started",
    role="operator",
    is_idempotent=True,
)
REJECT_RUN = Operation(
    "POST /api/v1/runs/{run}/refuse",
    RunRejection,
    RunView,
    "Reject a run that is waiting for approval",
    role="operator",
    is_idempotent=True,
)
RERUN = Operation(
    "POST /api/v1/runs/{run}/rerun",
    RunRef,
    RunView,
    "Rerun the job with the same inputs: parameters, scheduled time and upstream "
    "results. The new run supersedes this one in its workflow run, and downstream jobs follow",
    role="operator",
    status=202,
)
RESOLVE_RUN = Operation(
    "POST /api/v1/runs/{run}/resolve",
    RunResolution,
    RunView,
    "Resolve a lost run by marking it as succeeded or failed",
    role="operator",
)
GET_LOG = Operation(
    "GET /api/v1/runs/{run}/log",
    LogQuery,
    bytes,
    "Get a run's logs as raw bytes or as server-sent events. A HEAD request returns the size. "
    "Missing output is replaced by a line in brackets, whose event has `gap: true`",
    media=("text/plain", "text/event-stream"),
)
GET_WORKFLOW = Operation(
    "GET /api/v1/flows/{flow}",
    WorkflowQuery,
    FlowView,
    "Get a workflow and its steps by the ID of any run in the workflow. Set "
    "`wait` to wait up to that many seconds for the workflow to finish",
)
STREAM_EVENTS = Operation(
    "GET /api/v1/events",
    Input,
    bytes,
    "Stream job, run, node and cluster changes as server-sent events",
    media=("text/event-stream",),
)
