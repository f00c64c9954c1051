"""API operations for backfills."""

from datetime import datetime

from croncord.domain.model import Value
from croncord.operations import Input, Operation, ReadInput, Time, View


class BackfillBody(Value, frozen=True, kw_only=True):
    """Request to run a job for its past scheduled times from `since` (inclusive) to `until` (exclusive).

    Set `fire_dependents` to also trigger downstream jobs.
    """

    since: datetime
    until: datetime
    max_parallel: int = 1
    fire_dependents: bool = False
    idempotency_key: str = ""


class BackfillStart(Input, frozen=True, kw_only=True):
    job: str
    body: BackfillBody


class BackfillQuery(ReadInput, frozen=True, kw_only=True):
    job: str


class BackfillCancel(Input, frozen=True, kw_only=True):
    job: str
    backfill: str
    kill: bool = False
    """Also kill the running runs."""


class BackfillView(View, frozen=True, kw_only=True):
    """A backfill's progress and result. The counts include all nodes, items and downstream steps."""

    id: str
    job: str
    waiting: int
    running: int
    since: Time | None
    """Scheduled time of the first unfinished run."""
    until: Time | None
    """Scheduled time of the last unfinished run."""
    state: str = ""
    """`running`, `succeeded`, `failed`, or `incomplete` if runs were canceled.

    This field and the following ones are omitted if the backfill's stored record lacks them.
    """
    succeeded: int = 0
    failed: int = 0
    """A failed run counts as succeeded once the same work has succeeded."""
    canceled: int = 0
    """Canceled, killed, or skipped on purpose."""
    first: Time | None = None
    last: Time | None = None
    """Its first and last scheduled time."""


class BackfillPreview(View, frozen=True, kw_only=True):
    """The scheduled times that a backfill would run, from `first` to `last`."""

    times: int
    runs: int
    """Counts each node of an every-node job, but no downstream jobs."""
    first: Time
    last: Time


class BackfillList(View, frozen=True, kw_only=True):
    """The backfills of a job."""

    items: list[BackfillView]
    """The active ones."""
    finished: tuple[BackfillView, ...] = ()
    """The 20 most recent finished ones, newest first."""


START_BACKFILL = Operation(
    "POST /api/v1/jobs/{job}/backfill",
    BackfillStart,
    BackfillView,
    "Start a backfill: run a job for past scheduled times, at most `max_parallel` runs at once",
    role="operator",
    status=202,
)
PREVIEW_BACKFILL = Operation(
    "POST /api/v1/jobs/{job}/backfill-preview",
    BackfillStart,
    BackfillPreview,
    "Count the runs that a backfill would create, without starting it",
    role="operator",
    is_idempotent=True,
)
LIST_BACKFILLS = Operation(
    "GET /api/v1/jobs/{job}/backfill",
    BackfillQuery,
    BackfillList,
    "List a job's active backfills, and the results of recent ones",
)
CANCEL_BACKFILL = Operation(
    "DELETE /api/v1/jobs/{job}/backfill/{backfill}",
    BackfillCancel,
    BackfillView,
    "Cancel the queued runs of a backfill. Set `kill` to also kill its running runs",
    role="operator",
    status=202,
)
