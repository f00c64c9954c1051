"""API operation for failover drills."""

from croncord.domain.node_model import Freeze
from croncord.operations import Operation, View
from croncord.operations.nodes import NodeRef


class NodeFreeze(NodeRef, frozen=True, kw_only=True):
    body: Freeze = Freeze()


class Frozen(View, frozen=True, kw_only=True):
    """Confirms a failover drill: the node freezes in half a second, for the number of seconds shown."""

    node: str
    seconds: int


FREEZE_NODE = Operation(
    "POST /api/v1/nodes/{name}/freeze",
    NodeFreeze,
    Frozen,
    "Run a failover drill: freeze a node's daemon for a number of seconds. The daemon resumes "
    "automatically",
    role="admin",
    status=202,
)
