"""API operations for deleting many jobs, and for deleted jobs."""

from typing import Annotated, Final

import msgspec

from croncord.domain.model import Value
from croncord.operations import NO_CONTENT, Input, Operation, ReadInput, Time, View
from croncord.operations.job_definition import JobDefinition
from croncord.operations.job_plans import CHANGES_MAX
from croncord.operations.jobs import OverrideReason

JOBS_MAX: Final = 100_000
STILL_ACTIVE: Final = "still active."
"""The end of the warning about the runs of a deleted job."""
_BODY_BYTES_MAX: Final = 8 * 2**20
_WORK_SECONDS: Final = 300
_ATOMIC: Final = (
    f"If one job is rejected, none is changed. Each {CHANGES_MAX:,} jobs are one atomic change"
)

JobRefs = Annotated[tuple[str, ...], msgspec.Meta(min_length=1, max_length=JOBS_MAX)]


class DeletionBody(Value, frozen=True, kw_only=True):
    """The jobs to delete, by name or ID and in any order."""

    jobs: JobRefs
    versions: dict[str, int] = msgspec.field(default_factory=dict)
    """The expected versions, by entry of `jobs`."""
    kill: bool = False
    """Also kill the running runs."""
    dry_run: bool = False
    """Only check the deletion."""


class RestoreBody(Value, frozen=True, kw_only=True):
    """The deleted jobs to restore, in any order. A name selects the job that was deleted last."""

    jobs: JobRefs
    name: str = ""
    """Another name for the job, if `jobs` has one entry."""


class PurgeBody(Value, frozen=True, kw_only=True):
    """The deleted jobs to purge: by ID, or by a name that only one of them has."""

    jobs: JobRefs


class DeletionRequest(Input, frozen=True, kw_only=True):
    body: DeletionBody
    override: OverrideReason = ""


class RestoreRequest(Input, frozen=True, kw_only=True):
    body: RestoreBody


class PurgeRequest(Input, frozen=True, kw_only=True):
    body: PurgeBody


class DeletedJobsQuery(ReadInput, frozen=True, kw_only=True):
    q: str = ""
    """Words that must all occur in the job, as in the job list."""
    deletion: str = ""
    """Only the jobs of this deletion."""
    limit: int = 100
    cursor: str = ""


class DeletedJobQuery(ReadInput, frozen=True, kw_only=True):
    deleted_job: str


class DeletedJobView(View, frozen=True, kw_only=True):
    """A deleted job that can be restored."""

    id: str
    name: str
    tags: list[str]
    version: int
    paused: bool
    active_runs: int
    """Number of its runs that are still running."""
    deletion: str
    """An ID that all jobs have that were deleted together."""
    deleted_at: Time
    deleted_by: str
    purge_at: Time
    """When the job is purged, unless newer deletions exceed the limit before."""
    unconfirmed_nodes: list[str] = msgspec.field(default_factory=list)
    """Nodes that have not confirmed the deletion of an autonomous job, and may still run it."""


class DeletedJobDetails(DeletedJobView, frozen=True, kw_only=True):
    """A deleted job with its last definition."""

    definition: JobDefinition


class DeletedJobPage(View, frozen=True, kw_only=True):
    """A page of deleted jobs, the latest deletion first."""

    items: list[DeletedJobView]
    next_cursor: str | None
    total: int


class AffectedJob(View, frozen=True, kw_only=True):
    """A job that was deleted or restored."""

    id: str
    name: str
    warnings: list[str]


class AffectedJobs(View, frozen=True, kw_only=True):
    """The jobs that were restored."""

    items: list[AffectedJob]


class DeletionResult(AffectedJobs, frozen=True, kw_only=True):
    """The jobs that were deleted."""

    deletion: str | None
    """The ID by which the deleted jobs are listed. Null in a dry run, and if none is kept."""
    restorable: int
    """How many of the jobs can be restored."""
    undo: str
    """A text that says how long the deletion can be undone, or why it cannot."""


DELETE_JOBS = Operation(
    "POST /api/v1/jobs:delete",
    DeletionRequest,
    DeletionResult,
    f"Delete jobs, so that they can be restored together. {_ATOMIC}",
    role="operator",
    body_bytes_max=_BODY_BYTES_MAX,
    is_idempotent=True,
    work_seconds=_WORK_SECONDS,
)
LIST_DELETED_JOBS = Operation(
    "GET /api/v1/deleted-jobs",
    DeletedJobsQuery,
    DeletedJobPage,
    "List the deleted jobs that can be restored",
)
GET_DELETED_JOB = Operation(
    "GET /api/v1/deleted-jobs/{deleted_job}",
    DeletedJobQuery,
    DeletedJobDetails,
    "Get a deleted job with its script, by ID or name. A name selects the job that was deleted last",
)
RESTORE_JOBS = Operation(
    "POST /api/v1/deleted-jobs:restore",
    RestoreRequest,
    AffectedJobs,
    f"Restore deleted jobs with their IDs, versions, pauses and webhooks. {_ATOMIC}",
    role="operator",
    is_idempotent=True,
    work_seconds=_WORK_SECONDS,
)
PURGE_JOBS = Operation(
    "POST /api/v1/deleted-jobs:purge",
    PurgeRequest,
    NO_CONTENT,
    f"Discard the definitions of deleted jobs, so that they cannot be restored. {_ATOMIC}",
    role="operator",
    status=204,
    is_idempotent=True,
    work_seconds=_WORK_SECONDS,
)
