"""API operations for health checks and metrics."""

from croncord.domain.health import Verdict
from croncord.operations import Input, Operation, View


class Alive(View, frozen=True, kw_only=True):
    """Confirms that the daemon is running."""

    status: str


class Ready(View, frozen=True, kw_only=True):
    """Whether the node is ready to serve reads and writes.

    `cluster` is the overall cluster health.
    """

    ready: bool
    reason: str
    cluster: Verdict
    """Cluster health as this node sees it. `croncord doctor` gives details."""


LIVENESS = Operation(
    "GET /healthz",
    Input,
    Alive,
    "Liveness check. Returns 200 while the daemon is running",
    role=None,
)
READINESS = Operation(
    "GET /readyz",
    Input,
    Ready,
    "Readiness check. Returns 200 if the node has a leader and has caught up on replication, and "
    "503 otherwise",
    role=None,
)
METRICS = Operation(
    "GET /metrics", Input, bytes, "Get metrics in the Prometheus text format", media=("text/plain",)
)
