"""The API operation that retries a workflow from a step."""

import msgspec

from croncord.domain.model import Value
from croncord.operations import Operation
from croncord.operations.runs import RunRef, RunView


class ContinueBody(Value, frozen=True, kw_only=True):
    """Request to retry a workflow from a step. Omitted values are taken from the original run."""

    environment: dict[str, str] | None = None
    parameters: dict[str, str | int | float | bool] = msgspec.field(default_factory=dict)


CONTINUE_WORKFLOW = Operation(
    "POST /api/v1/runs/{run}/continue",
    RunRef,
    RunView,
    "Retry a workflow from a step that did not succeed. The step runs again, "
    "followed by its downstream steps. Input files are reused. To replace them, upload "
    "new files in the same way as with `POST /api/v1/jobs/{job}/run`",
    role="operator",
    status=202,
    body_schema=ContinueBody,
    form="run",
    is_idempotent=True,
)
