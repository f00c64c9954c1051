"""The API operation for the schedule timeline."""

from datetime import datetime
from typing import Annotated, Literal

import msgspec

from croncord.operations import Operation, ReadInput, View

Sort = Literal["next_run", "last_run", "name"]
Instant = Annotated[datetime, msgspec.Meta(tz=True)]


class TimelineQuery(ReadInput, frozen=True, kw_only=True):
    q: str = ""
    """Part of the job name, in any case."""
    tag: tuple[str, ...] = ()
    """Jobs that have all of these tags."""
    since: datetime | None = None
    """The start of the range; default: now."""
    hours: Annotated[int, msgspec.Meta(ge=1, le=168)] = 24
    due: datetime | None = None
    """Only jobs that are scheduled in the minute from this time."""
    sort: Sort = "next_run"
    """`next_run` and `last_run` consider only the range, and list running jobs first."""
    limit: Annotated[int, msgspec.Meta(ge=1, le=100)] = 40
    cursor: str = ""


class Interval(View, frozen=True, kw_only=True):
    """The time from `start` to `end` (exclusive)."""

    start: Instant
    end: Instant


class TimelineRun(Interval, frozen=True, kw_only=True):
    """The run that decides the result of a scheduled time, across all nodes and reruns."""

    id: str
    state: str
    """A run state, `incomplete`, `warning`, `nothing_to_do` or `not_needed`."""


class TimelineRow(View, frozen=True, kw_only=True):
    """A job's runs, planned runs and times blocked by calendars, each oldest first.

    A planned run lasts `usual_seconds`, the median of recent successful runs. More than 100 runs or
    planned runs are condensed to one entry for each 72nd of the range, with the worst run in it.
    """

    id: str
    name: str
    paused: bool
    has_upstream: bool
    awaits_end: bool
    """Whether an `@after-end` job has no next time yet, because its run is active."""
    usual_seconds: float | None
    runs: list[TimelineRun]
    runs_condensed: bool
    planned: list[Interval]
    blocked: list[Interval]


class TimelinePage(View, frozen=True, kw_only=True):
    """A page of the schedule timeline. Nothing is planned while the cluster is paused."""

    items: list[TimelineRow]
    next_cursor: str | None
    total: int
    cluster_paused: bool


LIST_TIMELINE = Operation(
    "GET /api/v1/timeline/jobs",
    TimelineQuery,
    TimelinePage,
    "List each job's past and planned runs in a time range of up to a week",
)
