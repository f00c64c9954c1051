"""Planning a change to many jobs, and applying all of it or nothing."""

from collections.abc import Iterable
from typing import Annotated, Any, Final, Literal

import msgspec

from croncord.domain.model import Value
from croncord.operations import Input, Json, Operation, Time, View
from croncord.operations.jobs import ScheduleSummary

MARKDOWN: Final = "text/markdown"
STAYS_PAUSED: Final = "The job stays paused."
"""Begins the warning about a definition that does not end the job's pause."""
RUNS_TWICE: Final = "Resuming the job can run its command twice"
"""Begins the warning about a paused job whose entry is with cron or systemd."""
ABOUT_SCRIPT: Final = "Script"
ABOUT_VARIABLE: Final = "The variable "
"""These two begin the warnings about a script that cannot work."""
NO_ALERT: Final = "No alert is sent when"
"""Begins the warning about an event that a job needs but does not send."""
BODY_BYTES_MAX: Final = 32 * 2**20
JOBS_MAX: Final = 10_000
"""The maximum number of definitions in one request."""
_PER_DEFINITION: Final = msgspec.Meta(max_length=JOBS_MAX)
_PER_NAME: Final = msgspec.Meta(max_length=2 * JOBS_MAX)

CHANGES_MAX: Final = 2000
"""The maximum number of jobs that one atomic change creates, updates or deletes."""
CHANGE_BYTES_MAX: Final = 16 * 2**20
"""The maximum total size of the definitions that it saves."""


def pause_warnings(warnings: Iterable[str]) -> list[str]:
    return [it for it in warnings if it.startswith(STAYS_PAUSED)]


def is_script_warning(warning: str) -> bool:
    return warning.startswith((ABOUT_SCRIPT, ABOUT_VARIABLE))


def is_import_warning(warning: str) -> bool:
    """Whether a plan's warning is shown for a converted job, whose importer explains the rest."""
    return is_script_warning(warning) or warning.startswith(NO_ALERT)


class Location(Value, frozen=True, kw_only=True):
    """Where a job is defined. Line 0 means unknown."""

    file: Annotated[str, msgspec.Meta(max_length=4096)] = ""
    line: int = 0

    @property
    def text(self) -> str:
        return f"{self.file}:{self.line}" if self.line else self.file


class DesiredJobs(Value, frozen=True, kw_only=True):
    """The jobs that should exist. A JSON job file without `script_file` is a valid body."""

    jobs: Annotated[tuple[Json, ...], _PER_DEFINITION] = ()
    """Complete definitions in any order. One may have `renamed_from`."""
    locations: Annotated[tuple[Location, ...], _PER_DEFINITION] = ()
    """Empty, or one for each of `jobs`."""
    delete: Annotated[tuple[str, ...], _PER_NAME] = ()
    """Names of jobs to delete if they exist."""
    prune: bool = False
    """Delete all other jobs that the caller could save and that no source manages. Without `jobs`,
    this is refused if it would delete all of them: name them in `delete` instead."""
    keep: Annotated[tuple[str, ...], _PER_NAME] = ()
    """Names of jobs that `prune` must not delete."""
    keep_paused: bool = False
    """A job whose definition omits `paused` stays paused, even if the caller saved it as paused."""
    versions: Annotated[dict[str, int], _PER_NAME] = msgspec.field(default_factory=dict)
    """The expected current version by job name; 0 for a job that must not exist. It is ignored
    for a job that is already as desired, so that a request can be repeated."""
    source: str = ""
    """For a plan only: check the jobs as the next commit of this source."""
    source_path: str = ""
    """The path in the repository that the jobs were read from. If set, it must be the source's."""


class PlanRequest(Input, frozen=True, kw_only=True):
    body: DesiredJobs
    override: str = ""
    """The reason for changing jobs that a source manages."""
    brief: bool = False
    """Omit script diffs and scheduled runs."""


class FieldDifference(View, frozen=True, kw_only=True):
    """The change to one field of a job."""

    field: str
    before: Any
    after: Any


class PlanError(View, frozen=True, kw_only=True):
    """A reason why a plan cannot be applied. `status` is the HTTP status that saving would get."""

    job: str
    file: str
    line: int
    field: str
    message: str
    hint: str
    status: int


class RunTimes(View, frozen=True, kw_only=True):
    """A number of scheduled runs, and the first five times. A new job with `H` has no times yet."""

    count: int
    first: list[Time]


class RunChanges(View, frozen=True, kw_only=True):
    """The scheduled runs that a change adds and removes, from now to `until`.

    That is seven days, or less for a job that runs very often or in a very large plan.
    """

    until: Time
    gained: RunTimes
    lost: RunTimes


class PlannedChange(View, frozen=True, kw_only=True):
    """What happens to one job. A rename is an update."""

    job: str
    change: Literal["create", "update", "delete", "orphan", "unchanged"]
    renamed_from: str
    version: int
    """The version that was compared; 0 for a new job."""
    file: str
    line: int
    differences: list[FieldDifference]
    """For a new job, the fields that differ from the defaults. A script is given as its digest."""
    script_diff: str
    """In unified format."""
    runs: RunChanges | None
    """None if the runs stay the same or, as with `@after-end`, cannot be predicted."""
    warnings: list[str]
    schedule_summary: ScheduleSummary | None = None
    """Null unless the schedule is new or changed."""


class Plan(View, frozen=True, kw_only=True):
    """The changes that make the cluster match the desired jobs."""

    can_apply: bool
    applied: bool
    items: list[PlannedChange]
    """The jobs without errors: definitions in the order of the request, then deletions."""
    errors: list[PlanError]
    notes: list[str]


_LIMITS: Final = (
    f"at most {JOBS_MAX:,} jobs and {BODY_BYTES_MAX // 2**20} MiB, of which {CHANGES_MAX:,} jobs "
    f"and {CHANGE_BYTES_MAX // 2**20} MiB may change"
)

PLAN_JOBS = Operation(
    "POST /api/v1/jobs:plan",
    PlanRequest,
    Plan,
    f"Compare job definitions ({_LIMITS}) with the cluster, and check the changes without saving "
    "them. Requires the operator role, and for a token with scopes `plan` or `edit`",
    media=(MARKDOWN,),
    body_bytes_max=BODY_BYTES_MAX,
    is_idempotent=True,
)
APPLY_JOBS = Operation(
    "POST /api/v1/jobs:apply",
    PlanRequest,
    Plan,
    f"Make the cluster match job definitions ({_LIMITS}). Either all changes take effect or none",
    role="operator",
    body_bytes_max=BODY_BYTES_MAX,
    is_idempotent=True,
)
