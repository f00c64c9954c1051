"""Failover drills: freeze a node for a few seconds while the others continue."""

from collections.abc import Awaitable, Callable
from functools import partial

from croncord.domain.node_model import FreezeOrder
from croncord.errors import Conflict, NotFound, Unreachable
from croncord.features.drills.operations import FREEZE_NODE, Frozen, NodeFreeze
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.implements import implements
from croncord.state.cluster.nodes import FreezeNode
from croncord.state.cluster.worker_orders import is_worker


class DrillService:
    """Freezes nodes, unless the cluster would lose quorum."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._name = services.name
        self._peers = services.peers
        self._freeze = services.freeze

    @implements(FREEZE_NODE)
    async def freeze(self, caller: Caller, given: NodeFreeze) -> Frozen:
        """Freeze a node for a few seconds; it resumes automatically.

        Raises NotFound, Unreachable, and Conflict if the node is down or quorum would be lost.
        """
        caller.require("admin")
        name = given.name
        order = FreezeOrder(seconds=given.body.seconds, by=caller.name)
        state = await self._state_client.read()
        node = state.nodes.get(name)
        if node is None:
            raise NotFound(
                f"node {name[:64]!r} not found", hint="List nodes with `croncord node list`."
            )
        if is_worker(node):
            raise Conflict(
                f"cannot freeze {name}: it is a worker node, which only runs jobs and takes no "
                "part in failover"
            )
        if not node.up:
            raise Conflict(f"node {name} is already down")
        self.check_quorum_without(name)
        freeze = self._freezer_for(name, node.http)
        await self._state_client.propose(
            lambda at: FreezeNode(at=at, by=caller.name, name=name, seconds=order.seconds)
        )
        await freeze(order)
        return Frozen(node=name, seconds=order.seconds)

    def _freezer_for(self, name: str, http: str) -> Callable[[FreezeOrder], Awaitable[None]]:
        """Return the function that freezes the node. Raises Unreachable."""
        if name == self._name and self._freeze is not None:
            return self._freeze
        if name != self._name and self._peers is not None:
            return partial(self._peers.freeze, http)
        raise Unreachable(f"this node cannot freeze {name} for a failover drill")

    def check_quorum_without(self, name: str) -> None:
        """Raise Conflict if the other reachable voters are not a quorum."""
        voters = self._state_client.replica.status().members
        nodes = self._state_client.state.nodes
        left = [v for v in voters if v != name and v in nodes and nodes[v].up]
        needed = len(voters) // 2 + 1
        if name in voters and len(left) < needed:
            raise Conflict(
                f"freezing {name} would lose quorum: {len(left)} of {len(voters)} voters would be "
                f"reachable, and {needed} are required",
                hint="A failover drill needs at least three voters, all of them reachable.",
            )
