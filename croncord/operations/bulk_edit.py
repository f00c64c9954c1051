"""The API operation that makes the same changes to many jobs."""

from typing import Annotated, Final

import msgspec

from croncord.domain.model import Label, Name, Seconds, Value
from croncord.operations import Input, Operation, View
from croncord.operations.jobs import FieldChange, OverrideReason

JOBS_MAX: Final = 1000

_Tags = Annotated[tuple[Label, ...], msgspec.Meta(max_length=50)]
_Names = Annotated[tuple[Name, ...], msgspec.Meta(max_length=50)]


class BulkChanges(Value, frozen=True, kw_only=True):
    """Changes to each job. A field that is omitted or null changes nothing.

    An empty `owner` removes the owner, and a `timeout_seconds` of 0 removes the timeout.
    `image` changes only container jobs.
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
    """A job by name or ID. With `version`, the job is changed only if it still has that version."""

    job: Name
    version: int | None = None


class BulkEditBody(Value, frozen=True, kw_only=True):
    """The jobs to edit and their changes. With `dry_run`, nothing is saved."""

    jobs: Annotated[tuple[BulkTarget, ...], msgspec.Meta(max_length=JOBS_MAX)]
    changes: BulkChanges
    dry_run: bool = False


class BulkEdit(Input, frozen=True, kw_only=True):
    body: BulkEditBody
    override: OverrideReason = ""


class EditedJob(View, frozen=True, kw_only=True):
    """The result for one job. `diff` is empty if the job already has the values.

    `version` is the version before the edit. It and `id` are null if the job was not found. A dry
    run reports the `warnings` that the edit would add.
    """

    job: str
    id: str | None
    version: int | None
    diff: list[FieldChange]
    error: str | None
    warnings: list[str]


class BulkEditReport(View, frozen=True, kw_only=True):
    """The results, in the order of the request."""

    items: list[EditedJob]


EDIT_JOBS = Operation(
    "POST /api/v1/jobs:edit",
    BulkEdit,
    BulkEditReport,
    "Make the same changes to up to 1,000 jobs, or preview them. Each job is saved or rejected "
    "separately",
    role="operator",
    is_idempotent=True,
)
