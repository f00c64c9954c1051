"""Planning a change to many jobs, and applying all of it or nothing."""

from typing import Any, Literal

from croncord.domain.model import Value
from croncord.operations import Input, Json, Time, View


class Location(Value, frozen=True, kw_only=True):
    """Where a job is defined. Line 0 means unknown."""

    file: str = ""
    line: int = 0


class DesiredJobs(Value, frozen=True, kw_only=True):
    """The jobs that should exist. A JSON job file without `script_file` is a valid body."""

    jobs: tuple[Json, ...] = ()
    """Complete definitions in any order. One may have `renamed_from`."""
    locations: tuple[Location, ...] = ()
    """Empty, or one for each of `jobs`."""
    delete: tuple[str, ...] = ()
    """Names of jobs to delete if they exist."""
    prune: bool = False
    """Delete all other jobs that the caller may edit and that no source manages."""
    keep: tuple[str, ...] = ()
    """Names of jobs that `prune` must not delete."""
    keep_paused: bool = False
    """An existing job stays paused if its definition omits `paused`."""
    versions: dict[str, int] = {}
    """The expected current version by job name; 0 for a job that must not exist."""
    source: str = ""
    """For a plan only: check the jobs as the next commit of this source."""


class PlanRequest(Input, frozen=True, kw_only=True):
    body: DesiredJobs
    override: str = ""
    """The reason for changing jobs that a source manages."""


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
    """A number of scheduled runs, and the first few of their times."""

    count: int
    first: list[Time]


class RunChanges(View, frozen=True, kw_only=True):
    """The scheduled runs that a change adds and removes, from now to `until`."""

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
    warnings: list[str]


class Plan(View, frozen=True, kw_only=True):
    """The changes that make the cluster match the desired jobs."""

    can_apply: bool
    applied: bool
    items: list[PlannedChange]
    errors: list[PlanError]
    notes: list[str]
