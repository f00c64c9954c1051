"""API operations for open failures: grouped by cause, rerun and acknowledged."""

from datetime import datetime
from typing import Annotated, Final

import msgspec

from croncord.domain.model import Value
from croncord.operations import Input, Note, Operation, ReadInput, Time, View

FAILURES_IN_GROUP: Final = 20
CHANGES_MAX: Final = 500


class FailuresQuery(ReadInput, frozen=True, kw_only=True):
    group: str = ""
    """The ID of a group."""
    job: str = ""
    """A job's name or ID."""
    tag: tuple[str, ...] = ()
    """Only jobs that have all of these tags."""
    acknowledged: bool = False
    """List the acknowledged failures instead of those that need attention."""
    limit: int = 100
    cursor: str = ""


class FailureView(View, frozen=True, kw_only=True):
    """Work that has not succeeded yet, with the last run that failed, timed out, or was lost, missed or dropped."""

    run: str
    job: str
    job_id: str
    node: str
    """The node that the run was bound to, as for every-node jobs; otherwise empty."""
    state: str
    group: str
    message: str
    """The log line that describes the error best; empty without one."""
    failed_at: Time
    rerun: str | None
    """The ID of a rerun that is queued or running."""
    acknowledged_by: str | None
    acknowledged_at: Time | None
    reason: str | None = None
    exit_code: int | None = None
    detail: str = ""
    """Why the run was missed, lost or dropped, such as which node was down."""
    work: str = ""
    """The business date, item, file and parameters that a success must share with it, as text."""
    business_date: str | None = None
    count: int = 1
    """How often this work has failed since `first_failed_at`."""
    first_failed_at: Time | None = None
    cannot_rerun: str = ""
    """Why a rerun of its group or job leaves it out."""
    note: str = ""
    """The note of its acknowledgment."""
    acknowledged_until: Time | None = None
    any_error: bool = False
    """Whether the acknowledgment lasts if the job fails in another way."""
    is_given_up: bool = False
    """It is acknowledged and no schedule will repeat its work, so it ends without a success."""


class FailurePage(View, frozen=True, kw_only=True):
    """A page of failures, newest first."""

    items: list[FailureView]
    next_cursor: str | None
    total: int


class FailureGroup(View, frozen=True, kw_only=True):
    """Failures with the same cause. `failures` lists the newest 20."""

    id: str
    summary: str
    """The state, or for a single job a text such as "failed on 1 of 4 nodes"."""
    jobs: int
    runs: int
    may_change: bool
    """Whether you may rerun and acknowledge at least one of the failures."""
    failures: list[FailureView]
    since: Time | None = None
    """The earliest `first_failed_at` in the group."""
    gives_up: bool = False
    """Whether acknowledging the group gives up work that no schedule will repeat."""

    @property
    def may_rerun(self) -> bool:
        has_others = self.runs > len(self.failures) and self.failures[0].reason != "unreported"
        return self.may_change and (has_others or not all(it.cannot_rerun for it in self.failures))


class FailureGroupPage(View, frozen=True, kw_only=True):
    """A page of groups, starting with that of the newest failure."""

    items: list[FailureGroup]
    next_cursor: str | None
    total: int


class FailureSelection(Value, frozen=True, kw_only=True):
    """The failures that meet all conditions. Set at least one of `group`, `job`, `run` and `all`.

    Set `until` to the newest `failed_at` that you have seen. Later failures are then left alone, and
    the request is safe to repeat.
    """

    group: str = ""
    job: str = ""
    run: str = ""
    all: bool = False
    """Select without a group, job or run. The other conditions still apply."""
    tags: tuple[str, ...] = ()
    until: Annotated[datetime, msgspec.Meta(tz=True)] | None = None
    note: Note = ""
    """Stored with an acknowledgment. The other actions reject it."""


class FailureRerunBody(FailureSelection, frozen=True, kw_only=True):
    """A selection of failures that need attention or, with `acknowledged`, of acknowledged ones."""

    acknowledged: bool = False


class FailureChange(Input, frozen=True, kw_only=True):
    body: FailureSelection


class FailureRerun(Input, frozen=True, kw_only=True):
    body: FailureRerunBody


class FailureResult(View, frozen=True, kw_only=True):
    """The result for one failure. `error` is empty on success."""

    run: str
    job: str
    node: str
    error: str = ""
    rerun: str | None = None
    """The ID of the run that repeats it."""
    awaits_approval: bool = False
    work: str = ""
    is_unreported: bool = False
    """It was rerun, although its node has not reported the run and may have done the work."""
    is_given_up: bool = False
    """It was acknowledged, and no schedule will repeat its work."""
    awaits_upgrade: bool = False
    """Always false."""


class FailureReport(View, frozen=True, kw_only=True):
    """The results for the selected failures; empty if none matched.

    A request makes at most 500 changes, and stops if the cluster loses its leader. `remaining` counts
    the failures that it did not get to: repeat the request for them.
    """

    results: list[FailureResult]
    remaining: int


LIST_FAILURES = Operation(
    "GET /api/v1/failures", FailuresQuery, FailurePage, "List the open failures"
)
LIST_FAILURE_GROUPS = Operation(
    "GET /api/v1/failures/groups",
    FailuresQuery,
    FailureGroupPage,
    "List the open failures, grouped by cause",
)
ACKNOWLEDGE_FAILURES = Operation(
    "POST /api/v1/failures:acknowledge",
    FailureChange,
    FailureReport,
    "Acknowledge failures. Work that no schedule will repeat is given up",
    role="operator",
)
UNACKNOWLEDGE_FAILURES = Operation(
    "POST /api/v1/failures:unacknowledge",
    FailureChange,
    FailureReport,
    "Undo the acknowledgment of failures",
    role="operator",
)
RERUN_FAILURES = Operation(
    "POST /api/v1/failures:rerun",
    FailureRerun,
    FailureReport,
    "Rerun failures, each with the same inputs and in its workflow run",
    role="operator",
)
