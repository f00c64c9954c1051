"""Removal of nodes from the cluster, and conversion of a member to a worker."""

import asyncio
import shlex
from datetime import datetime
from typing import Final

import msgspec

from croncord.errors import Conflict, NotFound, NotReady
from croncord.operations.nodes import REMOVE_NODE, NodeRemoval
from croncord.protocol.join import WORKER_TOKEN_ID
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.cluster.worker_token import cannot_revoke
from croncord.service.implements import implements
from croncord.state.cluster.awaited import awaited_node
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.cluster.worker_orders import is_worker

_REMOVE_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.05


class MembershipService:
    """Removes nodes, and turns this member into a worker."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._name = services.name

    @implements(REMOVE_NODE)
    async def remove(self, caller: Caller, given: NodeRemoval) -> None:
        """Remove a node permanently, and wait until it is no longer a voter.

        Raises NotFound; Conflict if it has active runs or quorum would be lost; and NotReady if the
        removal is committed but not yet in effect.
        """
        caller.require("admin")
        state = await self._state_client.read()
        if not self._state_client.original_outcome(RemoveNode):
            await self._propose_removal(caller, given)
        elif given.name in state.nodes:
            return  # a new node has taken the name
        await self._wait_for_removal(given.name)

    async def _propose_removal(self, caller: Caller, given: NodeRemoval) -> None:
        state = self._state_client.state
        name = given.name
        replica = self._state_client.replica
        node = state.nodes.get(name) or awaited_node(state, name)
        if node is None and name not in replica.status().members:
            hint = "List nodes with `croncord node list`."
            if state.removed.named(name):
                hint = (
                    "It has already left the cluster. For the secrets that it received and its "
                    f"join token, run `croncord node secrets {shlex.quote(name)}`."
                )
            raise NotFound(f"node {name[:128]!r} not found", hint=hint)
        self._check_quorum_without(name)
        if node is not None:
            if given.revoke_token and node.join_token == WORKER_TOKEN_ID:
                raise cannot_revoke()
            await self._state_client.propose(
                lambda at: RemoveNode(
                    at=at,
                    by=caller.name,
                    name=name,
                    force=given.force,
                    revokes_token=given.revoke_token,
                )
            )

    async def _wait_for_removal(self, name: str) -> None:
        clock = self._state_client.clock
        replica = self._state_client.replica
        give_up_at = clock.monotonic() + _REMOVE_SECONDS
        while name in replica.status().members and not replica.status().is_expelled:
            if clock.monotonic() > give_up_at:
                raise NotReady(
                    f"the removal of {name} is not complete: the node still counts as a voter",
                    hint="The removal completes as soon as a quorum of the remaining voters is "
                    "reachable.",
                )
            await asyncio.sleep(_POLL_SECONDS)

    def check_may_leave(self) -> None:
        """Raise Conflict if the cluster would lose quorum without this node."""
        self._check_quorum_without(self._name)

    async def become_worker(self, disk: str) -> None:
        """Register this node as a worker whose data directory is identified by `disk`.

        The node keeps its runs. It is removed from the Raft group, and learns of that as a removed
        node does. Raises Conflict if quorum would be lost.
        """
        node = (await self._state_client.read()).nodes[self._name]
        if is_worker(node):
            return
        self.check_may_leave()

        def command(at: datetime) -> PutNode:
            worker = msgspec.structs.replace(
                node, role="worker", disk=disk, http="", raft="", changed_at=at
            )
            return PutNode(at=at, by=f"node:{self._name}", node=worker)

        await self._state_client.propose(command)

    def _check_quorum_without(self, name: str) -> None:
        status = self._state_client.replica.status()
        nodes = self._state_client.state.nodes
        rest = [member for member in status.members if member != name]
        if name not in status.members:
            return
        if not rest:
            raise Conflict(
                f"{name} is the only voter in the cluster",
                hint="Add another node first: croncord cluster join-token",
            )
        reachable = [member for member in rest if member not in nodes or nodes[member].up]
        if 2 * len(reachable) <= len(rest):
            unreachable = ", ".join(sorted(set(rest) - set(reachable)))
            raise Conflict(
                f"removing {name} would lose quorum: only {len(reachable)} of the {len(rest)} "
                "remaining voters would be reachable",
                hint=f"First restart or remove the unreachable voters: {unreachable}.",
            )
