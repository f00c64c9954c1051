"""API operations for jobs: definitions, checks, manual runs and explanations."""

from collections.abc import Sequence
from typing import Annotated, Any, Literal

import msgspec

from croncord.domain.model import JobSpec, Value, join_names
from croncord.domain.runs.status import UNSUCCESSFUL_STATES
from croncord.operations import (
    INDEFINITELY,
    NO_CONTENT,
    Input,
    Json,
    Operation,
    QuietBody,
    ReadInput,
    Time,
    View,
)
from croncord.operations.job_definition import JobDefinition
from croncord.operations.runs import RunView, RunWithOutcome, WaitSeconds

JobName = Annotated[str, msgspec.Meta(title="NAME", description="job name")]
OverrideReason = Annotated[
    str, msgspec.Meta(description="The reason for changing a job that a git source manages.")
]


class RunBody(Value, frozen=True, kw_only=True):
    """Options for a manual run.

    `at` delays the run until that time, which is in the job's time zone unless it has an offset.
    `fire_dependents` sets whether the run triggers downstream jobs. With `wait_for` false, the
    run does not wait for the job's conditions.
    """

    environment: dict[str, str] = msgspec.field(default_factory=dict)
    """Variables for this run only. Only an editor of the job can set those that are not parameters."""
    parameters: dict[str, str | int | float | bool] = msgspec.field(default_factory=dict)
    """Parameter values by name. Omitted parameters use their defaults."""
    node: str = ""
    idempotency_key: str = ""
    fire_dependents: bool = True
    wait_for: bool = True
    at: Annotated[str, msgspec.Meta(max_length=64)] = ""
    """For example `2027-01-31T22:00`."""
    business_date: Annotated[str, msgspec.Meta(max_length=64)] = ""
    """The date to process, such as `2027-01-31`. Default: that of the start time."""


class JobChanges(Value, frozen=True, kw_only=True):
    """Changes to check. The jobs in `save` are saved by name, in order; then `delete` is applied.

    `unchanged` names more jobs for which to report warnings.
    """

    save: tuple[Json, ...] = ()
    delete: tuple[str, ...] = ()
    unchanged: tuple[str, ...] = ()


class JobsQuery(ReadInput, frozen=True, kw_only=True):
    q: str = ""
    """Words that must all occur in name, description, owner, tags, schedule, time zone, image or script."""
    tag: tuple[str, ...] = ()
    """Jobs that have all of these tags."""
    without_tag: tuple[str, ...] = ()
    """Jobs that have none of these tags."""
    owner: tuple[str, ...] = ()
    """Jobs with any of these owners, ignoring case."""
    state: tuple[str, ...] = ()
    """Jobs in any of these states, or with any of these kinds in `problems`."""
    node: tuple[str, ...] = ()
    """Jobs that may run on each of these nodes."""
    source: tuple[str, ...] = ()
    """Jobs that any of these git sources manages."""
    paused: bool | None = None
    scripts: bool = False
    """Include each job's `script`. A page then ends early if its scripts exceed 2 MiB."""
    sort: str = "name"
    """`name`, `next_run`, `last_run` or `updated_at`. A leading `-` reverses the order."""
    limit: int = 100
    cursor: str = ""


class NamesQuery(ReadInput, frozen=True, kw_only=True):
    prefix: str = ""
    """Text that the name must begin with. Case matters."""


class TagsQuery(ReadInput, frozen=True, kw_only=True):
    q: str = ""
    """Text that the tag must contain, ignoring case."""
    tag: tuple[str, ...] = ()
    """Count only the jobs that have all of these tags."""
    sort: Literal["name", "relevance"] = "name"
    """`relevance` lists the tags in `tag` first, then tags with failures, then the most used."""
    limit: int = 100
    cursor: str = ""


class JobQuery(ReadInput, frozen=True, kw_only=True):
    job: JobName


class WhyQuery(JobQuery, frozen=True, kw_only=True):
    at: str = ""
    """A timestamp, in the job's time zone unless it has an offset. Empty means now."""


class JobRef(Input, frozen=True, kw_only=True):
    job: JobName


class JobQuiet(JobRef, frozen=True, kw_only=True):
    body: QuietBody = INDEFINITELY


class JobReclaim(JobRef, frozen=True, kw_only=True):
    node: tuple[str, ...] = ()
    """Default: all of the job's nodes that are down."""


class JobFields(Input, frozen=True, kw_only=True):
    body: Json


class JobEdit(JobRef, frozen=True, kw_only=True):
    override: OverrideReason = ""


class JobUpdate(JobEdit, frozen=True, kw_only=True):
    body: Json


class JobDeletion(JobEdit, frozen=True, kw_only=True):
    kill: bool = False
    """Also kill the running runs."""


class JobStart(JobRef, frozen=True, kw_only=True):
    wait: WaitSeconds = 0
    """Respond when the run has finished, after this many seconds at most."""


class VersionRef(JobEdit, frozen=True, kw_only=True):
    version: str


class ChangesCheck(Input, frozen=True, kw_only=True):
    body: JobChanges
    override: OverrideReason = ""


class LastRun(View, frozen=True, kw_only=True):
    """The outcome of a job's newest due time with a finished run.

    If the job ran on several nodes, this is the run with the worst result, and `summary` is a text
    such as "failed on 1 of 4 nodes". While the finished runs have all succeeded and other nodes
    are still active, it is one of the active runs.
    """

    id: str
    state: str
    reason: str | None
    summary: str
    nominal_time: Time
    finished_at: Time | None
    exit_code: int | None
    open_failures: int = 0
    """The job's failures that need attention, including those of earlier runs."""


class PlacementView(View, frozen=True, kw_only=True):
    """The nodes that can currently run a job.

    `matching` lists the nodes that match the job's target. `available` lists the matching nodes
    that are up, are not draining, have free capacity and can run the job as its user.
    """

    matching: list[str]
    available: list[str]
    total: int
    """Number of nodes in the cluster."""
    text: str


class FieldChange(View, frozen=True, kw_only=True):
    """The change to one field between two versions of a job.

    For the script, `lines` contains a unified diff instead of `before` and `after`.
    """

    field: str
    before: Any
    after: Any
    lines: list[str] | None


class OverrideView(View, frozen=True, kw_only=True):
    """The latest change to a managed job that did not come from its source."""

    at: Time
    by: str
    reason: str


class ManagedBy(View, frozen=True, kw_only=True):
    """The git source of a job, and the commit that last changed the job.

    `state` is `synced`, `drifted` or `orphaned`. `diff` leads from the repository's definition to
    the job's, and is empty in lists.
    """

    source: str
    file: str
    commit: str
    state: str
    override: OverrideView | None
    diff: list[FieldChange]
    source_state: str
    """`synced` if the source has applied its branch; else its state, such as `failed` or `held`."""
    source_message: str
    """The cause of that state, for a caller who may plan the source."""


class MuteView(View, frozen=True, kw_only=True):
    """A mute of a job's notifications. Without `until`, it lasts until the job is unmuted."""

    by: str
    at: Time
    until: Time | None
    note: str


class JobProblem(View, frozen=True, kw_only=True):
    """An open problem of a job, such as `late`, with the text that stands for it in lists."""

    kind: str
    label: str


class NextPing(View, frozen=True, kw_only=True):
    """The first success that a heartbeat job has yet to report. Both times can be in the past."""

    at: Time
    late_at: Time
    """The end of the grace time."""


class ScheduleSummary(View, frozen=True, kw_only=True):
    """A job's schedule in words, with notes on the parts that are easy to misread."""

    description: str
    notes: list[str]


class JobAnswer(JobDefinition, frozen=True, kw_only=True):
    """A job's definition and status."""

    id: str
    version: int
    state: str
    """`paused`, `running`, `waiting`, or the state of the last run."""
    next_run: Time | None
    """The next scheduled time that its calendars allow, or an earlier delayed manual run."""
    last_run: LastRun | None
    running: int
    """Number of active (queued or running) runs."""
    created_at: Time
    updated_at: Time
    updated_by: str
    script_sha256: str
    script_bytes: int
    placement: PlacementView | None
    """Null in lists."""
    managed_by: ManagedBy | None = None
    """Omitted if no source manages the job."""
    warnings: list[str] = msgspec.field(default_factory=list)
    """Only in the response to a save: why the script cannot work, which alerts are not sent, and which
    jobs are no longer autonomous. Omitted if there are none."""
    schedule_summary: ScheduleSummary | None = None
    """Only in the response to a save. Omitted without a schedule."""
    pause_note: str = ""
    """Why the job is paused. Omitted without a note."""
    paused_until: Time | None = None
    """When the job is resumed. Omitted unless it has a pause with an end time."""
    mute: MuteView | None = None
    """Omitted unless the mute action applies. The definition can also set `notify.muted`."""
    problems: list[JobProblem] = msgspec.field(default_factory=list)
    """The job's open problems besides its failures. Omitted if there are none."""
    next_ping: NextPing | None = None
    """Omitted unless it is a heartbeat job that expects a ping."""
    unconfirmed_nodes: list[str] = msgspec.field(default_factory=list)
    """Nodes that start the job themselves and lack its latest change. Omitted if there are none."""
    unreported_runs: int = 0
    """How many of the active runs their nodes have yet to report. Omitted if there are none."""

    @property
    def exact_state(self) -> str:
        """`state`, with `unreported`, `pending` or `not_run` instead of `waiting`."""
        if self.state != "waiting":
            return self.state
        if self.unreported_runs:
            return "unreported"
        return "pending" if self.running else "not_run"

    @property
    def open_failures(self) -> int:
        # Not a field: the CLI of 0.7.0 takes an unknown field for a part of the definition.
        return self.last_run.open_failures if self.last_run else 0


class JobPage(View, frozen=True, kw_only=True):
    """A page of jobs, without their scripts."""

    items: list[JobAnswer]
    next_cursor: str | None
    total: int
    states: dict[str, int]
    """Job counts by state, ignoring the `state` filter."""
    problems: dict[str, int] = msgspec.field(default_factory=dict)
    """Job counts by the kinds in their `problems`, likewise."""


class NamedJob(View, frozen=True, kw_only=True):
    """A job in a list of names."""

    name: str
    summary: str
    """The first line of the job's description, up to 200 characters."""


class NameList(View, frozen=True, kw_only=True):
    """All matching jobs, sorted by name."""

    items: list[NamedJob]


class TagView(View, frozen=True, kw_only=True):
    """A tag, with the number of its jobs that you can see and their worst state.

    From worst to best, the states are `failed`, `timed_out`, `lost`, `killed`, `missed`, `paused`,
    `skipped`, `running`, `pending`, `waiting` (no result yet) and `succeeded`. An open failure
    counts unless its job is paused.
    """

    name: str
    jobs: int
    state: str
    jobs_in_state: int
    jobs_with_problems: int = 0
    """The jobs that have an entry in `problems`, which does not affect `state`."""

    @property
    def shown(self) -> "TagView":
        """The view for people, in which problems replace a state that would look harmless."""
        if not self.jobs_with_problems or self.state in UNSUCCESSFUL_STATES:
            return self
        return msgspec.structs.replace(self, state="warning", jobs_in_state=self.jobs_with_problems)


class TagPage(View, frozen=True, kw_only=True):
    """A page of tags."""

    items: list[TagView]
    next_cursor: str | None
    total: int


class JobVersion(View, frozen=True, kw_only=True):
    """A saved version of a job definition."""

    version: int
    updated_at: Time
    updated_by: str
    changed: list[str]
    """Names of the fields that differ from the previous version."""
    diff: list[FieldChange]
    definition: JobDefinition
    commit: str | None = None
    """Set if a git source saved this version."""


class JobVersions(View, frozen=True, kw_only=True):
    """The retained versions of a job definition, newest first."""

    items: list[JobVersion]


class Finding(View, frozen=True, kw_only=True):
    """A possible problem on one line of a script."""

    line: int
    message: str


class ScriptReport(View, frozen=True, kw_only=True):
    """The result of checking a script: its interpreter, line endings and possible problems."""

    interpreter: str
    lines: int
    line_ends: str
    findings: list[Finding]
    syntax_checked: bool
    """False if the node cannot check this script's syntax."""


class WrongField(View, frozen=True, kw_only=True):
    """A validation error for one field."""

    field: str
    message: str


class TickChanges(View, frozen=True, kw_only=True):
    """Scheduled times that saving a job definition would add or remove, up to 24 hours ahead.

    Each list contains at most 50 times.
    """

    until: Time
    """End of the comparison: one day ahead, or earlier for very frequent jobs."""
    added: list[Time]
    removed: list[Time]
    added_count: int
    removed_count: int


NO_MATCHING_NODE = "No node currently matches the job's target, so its runs would be missed."


class Report(View, frozen=True, kw_only=True):
    """The result of validating a job definition: errors, warnings, next scheduled times and matching nodes."""

    valid: bool
    errors: list[WrongField]
    warnings: list[str]
    next: list[Time]
    description: str
    notes: list[str]
    script: ScriptReport
    matching_nodes: list[str]
    placement: str
    """For example `3 of 5 nodes match now`. Empty if the target is invalid."""
    node_warnings: list[str]
    """Those `warnings` that say why the nodes would not run the job."""
    ticks: TickChanges | None
    """Scheduled times that saving adds or removes. Null if the timing is invalid."""


class CheckedChange(View, frozen=True, kw_only=True):
    """The result for one job. `error` and the HTTP `status` are null if the change is accepted.

    `warnings` are those that apply after all changes.
    """

    job: str
    error: str | None
    status: int | None
    warnings: list[str]
    schedule_summary: ScheduleSummary | None = None
    """Null unless the schedule is new or changed."""


class ChangesReport(View, frozen=True, kw_only=True):
    """The result of checking changes, in the order `save`, `delete`, `unchanged`.

    `complete` is false if you cannot edit any job. Then permissions, secrets and channels are not
    checked.
    """

    complete: bool
    items: list[CheckedChange]


class JobWarningList(View, frozen=True, kw_only=True):
    """The warnings that currently apply to a saved job."""

    warnings: list[str]
    adopted_from: str
    """The file and the node of the cron job or timer that it runs instead; empty for none."""
    conflict: str = ""
    """How that entry conflicts with the job; empty if it does not."""
    schedule_summary: ScheduleSummary | None = None
    """Null without a schedule."""
    is_cluster_paused: bool = False


class NotifyDefaultsQuery(ReadInput, frozen=True, kw_only=True):
    job: str = ""
    """A name or ID. Default: all jobs."""


class NotifyDefaults(View, frozen=True, kw_only=True):
    """What an empty `notify.on` or `notify.channels` stands for.

    `channels` has the routed or default channels by job ID. For a job that you cannot edit, they are
    listed only while they are in effect.
    """

    events: list[str]
    channels: dict[str, list[str]]


class UnconfirmedJob(View, frozen=True, kw_only=True):
    """A job, which may be deleted, and the nodes that have not confirmed its latest change."""

    id: str
    name: str
    nodes: list[str]


class UnconfirmedJobs(View, frozen=True, kw_only=True):
    """The jobs with unconfirmed changes, sorted by name."""

    items: list[UnconfirmedJob]


class ReclaimedJob(View, frozen=True, kw_only=True):
    """A job, and the nodes from which the cluster took it back."""

    name: str
    nodes: list[str]

    @property
    def text(self) -> str:
        if not self.nodes:
            return (
                f"Nothing was changed: no selected node of {self.name} is down and holds the job."
            )
        return f"Reclaimed {self.name} from {join_names(self.nodes)}. Unreported runs stay lost."


STOP_THE_SERVICE = "Stopping the CronCord service there stops further runs."


def unconfirmed_text(jobs: Sequence[UnconfirmedJob]) -> str:
    """Return one warning for all of the jobs; empty without jobs."""
    nodes = {name for job in jobs for name in job.nodes}
    if not nodes:
        return ""
    return (
        f"{join_names(nodes)} {'has' if len(nodes) == 1 else 'have'} not confirmed the latest change "
        f"and may still run {join_names(it.name for it in jobs)} as before. {STOP_THE_SERVICE}"
    )


class Sentence(View, frozen=True, kw_only=True):
    """One event or scheduler decision in the explanation of a run.

    `rule` names the job field or cluster rule that caused it.
    """

    at: Time | None
    text: str
    node: str | None
    term: int | None
    rule: str | None


class NextView(View, frozen=True, kw_only=True):
    """When and where a job runs next."""

    at: Time | None
    placement: PlacementView
    text: str


class WhyAnswer(View, frozen=True, kw_only=True):
    """An explanation of why a job did or did not run at a scheduled time (`tick`).

    `now` describes the job's current status, and `next` describes its next run.
    """

    job: str
    job_id: str
    asked: Time
    tick: Time | None
    """The nearest scheduled time in the run history or the schedule."""
    kind: str
    """`row`, `future`, `undecided`, `clock_change`, `before_creation`, `before_edit`, `deleted`,
    `handover`, `forgotten` or `none`."""
    reason: str | None
    summary: str
    sentences: list[Sentence]
    runs: list[RunView]
    now: list[Sentence]
    next: NextView


LIST_JOBS = Operation("GET /api/v1/jobs", JobsQuery, JobPage, "List jobs, without their scripts")
LIST_NAMES = Operation(
    "GET /api/v1/jobs:names", NamesQuery, NameList, "List the job names that begin with a prefix"
)
LIST_TAGS = Operation(
    "GET /api/v1/tags", TagsQuery, TagPage, "List tags with their job counts and worst states"
)
CREATE_JOB = Operation(
    "POST /api/v1/jobs",
    JobFields,
    JobAnswer,
    "Create a job",
    role="operator",
    status=201,
    body_schema=JobSpec,
    form="job",
)
VALIDATE_JOB = Operation(
    "POST /api/v1/jobs:validate",
    JobFields,
    Report,
    "Validate a job definition without saving it",
    body_schema=JobSpec,
    form="job",
)
TRY_JOB = Operation(
    "POST /api/v1/jobs:try",
    JobFields,
    RunView,
    "Start a test run of a job definition without saving it",
    role="operator",
    status=202,
    body_schema=JobSpec,
    form="job",
)
GET_JOB = Operation(
    "GET /api/v1/jobs/{job}",
    JobQuery,
    JobAnswer,
    "Get a job by name or ID. With `If-None-Match`, returns 304 if the job's version is unchanged",
)
PUT_JOB = Operation(
    "PUT /api/v1/jobs/{job}",
    JobUpdate,
    JobAnswer,
    "Create or replace a job. Supports `If-Match`. Send `If-None-Match: *` to fail "
    "if the job already exists",
    role="operator",
    other_status=201,
    body_schema=JobSpec,
    form="job",
)
PATCH_JOB = Operation(
    "PATCH /api/v1/jobs/{job}",
    JobUpdate,
    JobAnswer,
    "Update fields of a job with a JSON merge patch. Supports `If-Match`",
    role="operator",
    body_schema=JobSpec,
    form="job",
)
DELETE_JOB = Operation(
    "DELETE /api/v1/jobs/{job}",
    JobDeletion,
    NO_CONTENT,
    "Delete a job. Supports `If-Match`",
    role="operator",
    status=204,
)
PUT_SCRIPT = Operation(
    "PUT /api/v1/jobs/{job}/script",
    JobEdit,
    JobAnswer,
    "Replace a job's script with the request body (at most 1 MiB). Supports `If-Match`",
    role="operator",
    body_schema=bytes,
)
PAUSE_JOB = Operation(
    "POST /api/v1/jobs/{job}/pause",
    JobQuiet,
    JobAnswer,
    "Pause a job. Until it is resumed, pending runs are held and due times skipped",
    role="operator",
    is_idempotent=True,
)
RESUME_JOB = Operation(
    "POST /api/v1/jobs/{job}/resume",
    JobRef,
    JobAnswer,
    "Resume a paused job",
    role="operator",
    is_idempotent=True,
)
RECLAIM_JOB = Operation(
    "POST /api/v1/jobs/{job}/reclaim",
    JobReclaim,
    ReclaimedJob,
    "Take an autonomous job back from nodes that are down. Their unreported runs stay lost. Stop "
    "those hosts first, or the job can run twice",
    role="operator",
)
LIST_UNCONFIRMED = Operation(
    "GET /api/v1/jobs:unconfirmed",
    ReadInput,
    UnconfirmedJobs,
    "List the autonomous jobs whose latest change a node has not confirmed. Waits up to 2.5 "
    "seconds for nodes that are up",
)
MUTE_JOB = Operation(
    "POST /api/v1/jobs/{job}/mute",
    JobQuiet,
    JobAnswer,
    "Mute a job's notifications without changing its definition",
    role="operator",
    is_idempotent=True,
)
UNMUTE_JOB = Operation(
    "POST /api/v1/jobs/{job}/unmute",
    JobRef,
    JobAnswer,
    "Unmute a job. Returns 409 if its definition sets `notify.muted`",
    role="operator",
    is_idempotent=True,
)
RUN_JOB = Operation(
    "POST /api/v1/jobs/{job}/run",
    JobStart,
    RunWithOutcome,
    "Start a manual run, now or at a later time. To upload input files, send "
    "`multipart/form-data` with one part per file parameter and the JSON body in a "
    "part named `run.json`. If you reuse an idempotency key, the original run is returned. "
    "Returns 200 if you set `wait` and the run finishes within `wait` seconds, and 202 "
    "otherwise. With `wait`, a job that runs on every node returns the run with the worst state",
    role="operator",
    status=202,
    other_status=200,
    body_schema=RunBody,
    form="run",
)
LIST_VERSIONS = Operation(
    "GET /api/v1/jobs/{job}/versions",
    JobRef,
    JobVersions,
    "List the retained versions of a job, newest first",
)
RESTORE_VERSION = Operation(
    "POST /api/v1/jobs/{job}/versions/{version}/restore",
    VersionRef,
    JobAnswer,
    "Restore an earlier version of a job by saving it as a new version. Supports `If-Match`",
    role="operator",
    is_idempotent=True,
)
CHECK_JOBS = Operation(
    "POST /api/v1/jobs:check",
    ChangesCheck,
    ChangesReport,
    "Check a sequence of job changes (at most 16 MiB) without saving them. Each change "
    "is checked as if the earlier valid ones had been saved",
    body_bytes_max=16 * 2**20,
    is_idempotent=True,
)
LIST_JOB_WARNINGS = Operation(
    "GET /api/v1/jobs/{job}/warnings",
    JobQuery,
    JobWarningList,
    "List the warnings that currently apply to a job, such as a missing upstream job",
)
GET_NOTIFY_DEFAULTS = Operation(
    "GET /api/v1/jobs:notify-defaults",
    NotifyDefaultsQuery,
    NotifyDefaults,
    "Get the events and channels that jobs use if they have none of their own",
)
EXPLAIN_JOB = Operation(
    "GET /api/v1/jobs/{job}/why",
    WhyQuery,
    WhyAnswer,
    "Explain why a job did or did not run at the scheduled time nearest to `at`",
)
