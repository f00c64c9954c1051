"""The API operation for releasing a waiting run."""

from croncord.operations import Operation
from croncord.operations.runs import RunRef, RunView

RELEASE_RUN = Operation(
    "POST /api/v1/runs/{run}/release",
    RunRef,
    RunView,
    "Let a run start although its `wait_for` conditions are not met. "
    "Applies to all nodes or items of its trigger",
    role="operator",
    is_idempotent=True,
)
