"""API operations for schedule previews and for past and upcoming runs over time."""

from datetime import datetime

from croncord.domain.jobs.schedule_preview import Preview
from croncord.domain.model import DstPolicy
from croncord.operations import Input, Operation, Time, View


class PreviewQuery(Input, frozen=True, kw_only=True):
    expr: str
    tz: str = "UTC"
    after: datetime | None = None
    n: int = 10
    dst: DstPolicy = "cron"
    business_week: str = "MON-FRI"
    """The working week, such as `SUN-THU`."""
    business_calendar: tuple[str, ...] = ()
    """Names of calendars with holidays."""
    closed: tuple[str, ...] = ()
    """More holidays, as comma-separated dates."""


class TimelineQuery(Input, frozen=True, kw_only=True):
    tag: tuple[str, ...] = ()
    """Only jobs that have all of these tags."""


class TimelineStep(View, frozen=True, kw_only=True):
    """The number of finished runs in one time interval, by state."""

    at: Time
    states: dict[str, int]


class PastAnswer(View, frozen=True, kw_only=True):
    """Run results of the last 12 hours, grouped into intervals.

    `is_partial` is true only while a new or upgraded member is still counting earlier runs.
    """

    since: Time
    step_minutes: int
    steps: list[TimelineStep]
    is_partial: bool


class PlannedJob(View, frozen=True, kw_only=True):
    """A job that is scheduled to start in the same minute as many other jobs."""

    id: str
    name: str
    schedule: list[str]


class Collision(View, frozen=True, kw_only=True):
    """A minute in which many jobs are scheduled to start.

    `times` is the number of such minutes in the day.
    """

    at: Time
    times: int
    launches: int
    jobs: list[PlannedJob]


class AheadAnswer(View, frozen=True, kw_only=True):
    """The number of scheduled runs in each minute, starting at `since`.

    `often` is the number of jobs left out because they run too frequently.
    """

    since: Time
    minutes: list[int]
    often: int
    collisions: list[Collision]


class NextJob(View, frozen=True, kw_only=True):
    """A job and its next scheduled time."""

    id: str
    name: str
    schedule: list[str]
    timezone: str
    at: Time


class Pace(View, frozen=True, kw_only=True):
    """A group of jobs that run at the same interval. `jobs` lists the next three to run."""

    every_seconds: int
    total: int
    jobs: list[NextJob]


class Coming(View, frozen=True, kw_only=True):
    """Upcoming runs.

    `often` groups the jobs that run at least hourly by interval. `seldom` lists up to eight other
    upcoming runs.
    """

    seldom: list[NextJob]
    """The next eight runs that are delayed manual runs or belong to jobs with an interval over an
    hour. If there are fewer, frequent jobs that are due after the next hour fill the list."""
    often: list[Pace]
    """Frequent jobs that are due within the hour, shortest interval first."""


PREVIEW_SCHEDULE = Operation(
    "GET /api/v1/schedule/preview",
    PreviewQuery,
    Preview,
    "Preview a schedule: its next run times, a description in English, and notes",
)
COUNT_PAST_RUNS = Operation(
    "GET /api/v1/timeline/past",
    TimelineQuery,
    PastAnswer,
    "Count the finished runs of the last 12 hours by state",
)
COUNT_PLANNED_RUNS = Operation(
    "GET /api/v1/timeline/ahead",
    TimelineQuery,
    AheadAnswer,
    "Count the scheduled runs in each minute of the next 24 hours",
)
LIST_UPCOMING_RUNS = Operation(
    "GET /api/v1/timeline/coming",
    TimelineQuery,
    Coming,
    "List upcoming runs. Jobs that run hourly or more often are grouped by how often they run",
)
