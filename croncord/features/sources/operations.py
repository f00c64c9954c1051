"""API operations for git sources."""

from typing import Annotated, Literal

import msgspec

from croncord.domain.model import Value
from croncord.domain.source_model import ExcludePatterns, ManagedState, SourceSpec, SourceState
from croncord.operations import NO_CONTENT, Input, Operation, ReadInput, Time, View
from croncord.operations.job_plans import Plan

SourceName = Annotated[str, msgspec.Meta(title="NAME", description="source name")]
CommitId = Annotated[str, msgspec.Meta(max_length=64)]


class SourceBody(SourceSpec, frozen=True, kw_only=True):
    """The settings of a git source. `tags`, `run_as` and `run_on` limit its jobs like a grant.

    Without `password` and `ssh_key`, the stored credential is kept, and so is `known_hosts` if it
    is empty. If the host changes, send the credential again or set `remove_credential`.
    """

    password: Annotated[str, msgspec.Meta(max_length=8192)] = ""
    """A password or access token for HTTPS."""
    ssh_key: Annotated[str, msgspec.Meta(max_length=32768)] = ""
    """A private key without a passphrase."""
    remove_credential: bool = False
    exclude: ExcludePatterns | None = None  # type: ignore[assignment]
    """Files and directories that are not job files. Without this field, the patterns are kept."""


class SyncBody(Value, frozen=True, kw_only=True):
    """Options of a manual sync."""

    commit: CommitId = ""
    """Apply this commit instead of the head of the branch, until its jobs change. Admins only."""
    expect_commit: CommitId = ""
    """Apply nothing unless the head of the branch has the same jobs as this reviewed commit."""
    allow_deletes: bool = False
    """Confirm a held commit: `commit`, `expect_commit`, or else the pending commit."""
    reset: bool = False
    """Discard overrides, so that drifted jobs match the repository again."""
    take_over: bool = False
    """Also replace jobs of other teams and sources that have the same names. Admins only."""


class SourceQuery(ReadInput, frozen=True, kw_only=True):
    source: SourceName


class SourceRef(Input, frozen=True, kw_only=True):
    source: SourceName


class SourceDefinition(SourceRef, frozen=True, kw_only=True):
    body: SourceBody


class SyncRequest(SourceRef, frozen=True, kw_only=True):
    body: SyncBody = SyncBody()


class SourceSummary(View, frozen=True, kw_only=True):
    """The settings and status of a git source."""

    name: str
    repository: str
    branch: str
    path: str
    exclude: list[str]
    every_seconds: int
    manual: bool
    prune: bool
    prune_limit: int
    tags: list[str]
    run_as: list[str]
    run_on: list[str]
    credential: Literal["", "password", "ssh_key"]
    """The kind of the stored credential. Its value is never returned."""
    state: SourceState
    """Only `synced` means that the jobs match the branch."""
    message: str
    """The cause of any other state."""
    hint: str
    """The next step, if there is one."""
    commit: str
    """The applied commit; empty before the first sync."""
    commit_subject: str
    committed_at: Time | None
    applied_at: Time | None
    applied_by: str
    pending_commit: str
    """The head of the branch if it is not applied. After a rollback, the head at that time."""
    job_count: int
    drifted_count: int
    orphaned_count: int
    updated_at: Time
    updated_by: str


class SourceJob(View, frozen=True, kw_only=True):
    """A job that a source manages, and the commit that last changed it."""

    name: str
    file: str
    commit: str
    state: ManagedState
    is_deleted: bool
    """Whether an override deleted the job."""


class SourceWarning(View, frozen=True, kw_only=True):
    """A warning about one of a source's jobs, or about the source if `job` is empty."""

    job: str
    text: str


class SourceView(SourceSummary, frozen=True, kw_only=True):
    """A git source with its jobs and its pending plan."""

    known_hosts: str
    jobs: list[SourceJob]
    """Drifted and orphaned jobs come first."""
    plan: Plan | None
    """The changes and errors of `pending_commit`. Its notes say if a large plan was shortened."""
    warnings: list[SourceWarning]
    """Of the last sync that changed jobs, and those about the applied definitions that still hold."""


class SourceList(View, frozen=True, kw_only=True):
    """The git sources that the caller may plan."""

    items: list[SourceSummary]


class SyncResult(View, frozen=True, kw_only=True):
    """A source after a successful sync, and the changes that were applied."""

    source: SourceSummary
    plan: Plan


LIST_SOURCES = Operation(
    "GET /api/v1/sources", ReadInput, SourceList, "List the git sources that the caller may plan"
)
GET_SOURCE = Operation(
    "GET /api/v1/sources/{source}",
    SourceQuery,
    SourceView,
    "Get a git source with its status, jobs and pending plan. Requires the permission to plan it",
)
PUT_SOURCE = Operation(
    "PUT /api/v1/sources/{source}",
    SourceDefinition,
    SourceView,
    "Create or replace a git source. It is `pending` until the leader has fetched it",
    role="admin",
)
DELETE_SOURCE = Operation(
    "DELETE /api/v1/sources/{source}",
    SourceRef,
    NO_CONTENT,
    "Delete a git source. Its jobs remain and become editable",
    role="admin",
    status=204,
)
SYNC_SOURCE = Operation(
    "POST /api/v1/sources/{source}/sync",
    SyncRequest,
    SyncResult,
    "Fetch and apply a git source now. Fails with 422 if the commit has errors, and with 409 if "
    "it is held or cannot be fetched",
    role="operator",
    is_idempotent=True,
    work_seconds=360,  # a poll that is in progress, then the branch, then a given commit
)
