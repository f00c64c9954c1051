"""API operations that list workflows, return their graphs and rerun them from a step."""

import msgspec

from croncord.domain.model import Value
from croncord.domain.runs.outcome import WorkflowState
from croncord.operations import Operation, ReadInput, Time, View
from croncord.operations.jobs import JobQuery
from croncord.operations.runs import RunRef, RunView


class ContinueBody(Value, frozen=True, kw_only=True):
    """Request to rerun a workflow from a step. Omitted values are taken from the original run."""

    environment: dict[str, str] | None = None
    parameters: dict[str, str | int | float | bool] = msgspec.field(default_factory=dict)
    fire_dependents: bool = True
    """False leaves the downstream steps as they are. Those that have run are then outdated."""


class WorkflowsQuery(ReadInput, frozen=True, kw_only=True):
    q: str = ""
    """Words that must all occur in the names or tags of the steps."""
    tag: tuple[str, ...] = ()
    """Workflows in which each of these tags is on at least one step."""
    limit: int = 20
    cursor: str = ""


class WorkflowEdge(View, frozen=True, kw_only=True):
    """A step's dependency on an upstream step."""

    job: str
    on: str
    """`success`, `failure` or `always`."""


class WorkflowStep(View, frozen=True, kw_only=True):
    """A job in the graph of a workflow."""

    job: str
    job_id: str
    after: list[WorkflowEdge]
    """Without suspended dependencies, and those on missing or inaccessible jobs."""
    after_mode: str
    schedule: str
    """The job's own schedule in English; empty if it has none."""
    every_node: bool
    paused: bool


class StepStatus(View, frozen=True, kw_only=True):
    """The status of a step in one workflow run, on all of its nodes."""

    state: str
    """A run state, `warning`, `nothing_to_do`, or `incomplete` if a node has no run record.
    Without a run: `waiting`, `not_started` or `not_needed`."""
    run: str | None
    """The ID of the run that determines the state."""
    summary: str
    """For several runs, for example `failed on 1 of 4 nodes`; otherwise empty."""
    duration_ms: int | None
    """For several runs, that of the longest."""


class WorkflowResult(View, frozen=True, kw_only=True):
    """The outcome of a workflow run."""

    run: str
    """The ID of one of its runs, for `GET /api/v1/flows/{flow}`."""
    outcome: WorkflowState
    summary: str
    nominal_time: Time


class WorkflowRun(WorkflowResult, frozen=True, kw_only=True):
    """The outcome of a workflow run and of its steps."""

    steps: dict[str, StepStatus]
    """By job ID."""


class WorkflowSummary(View, frozen=True, kw_only=True):
    """A group of jobs that are connected by dependencies. It has the name and ID of its first job."""

    name: str
    job_id: str
    jobs: list[str]
    """In dependency order."""
    paused: list[str]
    """The names of the paused jobs."""
    tags: list[str]
    schedules: list[str]
    """In English."""
    status: WorkflowResult | None
    """The worst workflow run that no later one has replaced; null before the first run."""
    runs: list[WorkflowResult]
    """Up to 10, newest first."""


class WorkflowList(View, frozen=True, kw_only=True):
    """A page of workflows."""

    items: list[WorkflowSummary]
    next_cursor: str | None
    total: int


class WorkflowGraph(View, frozen=True, kw_only=True):
    """The steps and recent runs of a workflow."""

    name: str
    steps: list[WorkflowStep]
    """In dependency order."""
    status: WorkflowRun | None
    """The worst workflow run that no later one has replaced; null before the first run."""
    runs: list[WorkflowRun]
    """Up to 30, newest first."""


LIST_WORKFLOWS = Operation(
    "GET /api/v1/workflows", WorkflowsQuery, WorkflowList, "List workflows, sorted by name"
)
GET_WORKFLOW_GRAPH = Operation(
    "GET /api/v1/workflows/{job}",
    JobQuery,
    WorkflowGraph,
    "Get the graph and the recent runs of the workflow that a job belongs to",
)
CONTINUE_WORKFLOW = Operation(
    "POST /api/v1/runs/{run}/continue",
    RunRef,
    RunView,
    "Rerun a workflow from a step that did not succeed. The step is rerun, "
    "followed by its downstream steps. For a member of a run group, all members that did not "
    "succeed are rerun. Input files are reused. To replace them, upload "
    "new files in the same way as with `POST /api/v1/jobs/{job}/run`",
    role="operator",
    status=202,
    body_schema=ContinueBody,
    form="run",
    is_idempotent=True,
)
