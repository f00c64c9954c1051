"""The API operation that changes fields of many jobs."""

from typing import Annotated, Literal

import msgspec

from croncord.domain.model import Label, Name, Seconds, Value
from croncord.operations import Input, Json, Operation, View
from croncord.operations.job_plans import BODY_BYTES_MAX, CHANGES_MAX, JOBS_MAX
from croncord.operations.jobs import FieldChange, OverrideReason, ScheduleSummary

_Tags = Annotated[tuple[Label, ...], msgspec.Meta(max_length=50)]
_Names = Annotated[tuple[Name, ...], msgspec.Meta(max_length=50)]


class BulkChanges(Value, frozen=True, kw_only=True):
    """Changes to each job. A field that is omitted or null changes nothing.

    An empty `owner` removes the owner, and a `timeout_seconds` of 0 removes the timeout.
    `image` changes only container jobs. `add_channels` and `remove_channels` start from the channels
    in effect, which can be routed or default ones. A job is rejected if it would fall back to those.
    """

    owner: Annotated[str, msgspec.Meta(max_length=128)] | None = None
    timezone: Annotated[str, msgspec.Meta(max_length=64)] | None = None
    timeout_seconds: Seconds | None = None
    retries: Annotated[int, msgspec.Meta(ge=0, le=100)] | None = None
    image: Annotated[str, msgspec.Meta(max_length=512)] | None = None
    add_tags: _Tags = ()
    remove_tags: _Tags = ()
    add_calendars: _Names = ()
    remove_calendars: _Names = ()
    add_channels: _Names = ()
    remove_channels: _Names = ()


class BulkTarget(Value, frozen=True, kw_only=True):
    """A job by name or ID. With `version`, the job is changed only if it still has that version.

    `patch` is a JSON merge patch for this job only.
    """

    job: Name
    version: int | None = None
    patch: Json | None = None


class BulkEditBody(Value, frozen=True, kw_only=True):
    """The jobs to edit and their changes. With `dry_run`, nothing is saved.

    Each job gets `changes`, then the JSON merge patch `patch`, then its own `patch`. If the request
    has any patch, even `{}`, one rejected job stops the whole edit. Otherwise that job is skipped.
    """

    jobs: Annotated[tuple[BulkTarget, ...], msgspec.Meta(max_length=JOBS_MAX)]
    changes: BulkChanges = msgspec.field(default_factory=BulkChanges)
    patch: Json | None = None
    dry_run: bool = False


class BulkEdit(Input, frozen=True, kw_only=True):
    body: BulkEditBody
    override: OverrideReason = ""


class EditedJob(View, frozen=True, kw_only=True):
    """The result for one job. It stays `planned` in a dry run, or if another job stops the edit.

    `version` is the version before the edit. It and `id` are null if the job was not found. `diff`
    gives a script as its digest. `error` says why a change was not saved, and `status` is the HTTP
    status that a single edit would get. `warnings` are those that the edit adds.
    """

    job: str
    id: str | None
    version: int | None
    result: Literal["updated", "unchanged", "planned", "rejected", "unknown"]
    diff: list[FieldChange]
    error: str | None
    status: int | None
    warnings: list[str]
    schedule_summary: ScheduleSummary | None = None
    """Null unless the schedule is new or changed."""


class BulkEditReport(View, frozen=True, kw_only=True):
    """The results, in the order of the request. `notes` says if the edit is not atomic."""

    items: list[EditedJob]
    notes: list[str]


EDIT_JOBS = Operation(
    "POST /api/v1/jobs:edit",
    BulkEdit,
    BulkEditReport,
    f"Change fields of up to {JOBS_MAX:,} jobs, or preview that. Up to {CHANGES_MAX:,} jobs are saved "
    "as one atomic change. The response also has the status 200 if jobs are rejected",
    role="operator",
    body_bytes_max=BODY_BYTES_MAX,
    work_seconds=120,
    is_idempotent=True,
)
