"""The API operation that relates a run to the other runs of its job."""

from croncord.operations import Operation, Time, View
from croncord.operations.runs import RunRead


class RelatedRun(View, frozen=True, kw_only=True):
    """Another run of the same job. `target` is set if it had to run on one specific node."""

    id: str
    state: str
    nominal_time: Time
    target: str


class DefinitionChanges(View, frozen=True, kw_only=True):
    """The differences between the job version of the last success and that of this run."""

    from_version: int
    fields: list[str] | None
    """Null if one of the two versions is no longer retained."""
    by: list[str]
    """The authors of the retained versions that lead from the older version to the newer one."""


class ImageChange(View, frozen=True, kw_only=True):
    """The container image of the last success, compared with that of this run."""

    from_image: str
    from_digest: str
    is_changed: bool
    """Whether the digests differ. A tag can point to a new image without any change to the job."""


class RunContext(View, frozen=True, kw_only=True):
    """A run's place in the retained history of its job, ordered by scheduled time.

    `previous` and `next` omit skipped runs. The fields about successes and failures are set only
    if the run failed, timed out or was lost.
    """

    node: str = ""
    """Set for a job that runs on every node: only the runs assigned to this node are considered."""
    previous: RelatedRun | None = None
    next: RelatedRun | None = None
    last_success: RelatedRun | None = None
    """The last successful run before this one."""
    last_success_at: Time | None = None
    """When the last success finished. It may be known even if its record is no longer retained."""
    first_failure: RelatedRun | None = None
    """The first retained failure after the last success. Null if the last success is unknown."""
    next_success: RelatedRun | None = None
    is_failure_open: bool = False
    """Whether the run's work has yet to succeed, whatever else has succeeded since."""
    changes: DefinitionChanges | None = None
    image: ImageChange | None = None
    """Null unless both this run and the last success recorded an image digest."""


GET_RUN_CONTEXT = Operation(
    "GET /api/v1/runs/{run}/context",
    RunRead,
    RunContext,
    "Get the previous and next run. For a failed run, also get the last success, the first "
    "failure after it, and the changes to the job in between",
)
