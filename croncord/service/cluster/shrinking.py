"""Removal of members without losing runs or data, in steps that `cluster shrink` repeats."""

from collections.abc import Sequence

from croncord.domain.runs.log_replicas import REPLICAS
from croncord.errors import Conflict, CronCordError
from croncord.operations.nodes import NodeRemoval
from croncord.protocol.peers import Peers
from croncord.protocol.shrink import ShrinkRequest, ShrinkStatus
from croncord.service.auth.rbac import Caller
from croncord.service.cluster.membership import MembershipService
from croncord.service.state_client import StateClient
from croncord.state.cluster.nodes import DrainNode
from croncord.state.cluster.worker_orders import members_of


class ShrinkService:
    """Runs on a member that stays. It stores nothing, so another member can take over."""

    def __init__(
        self, state_client: StateClient, name: str, membership: MembershipService, peers: Peers
    ) -> None:
        self._state_client = state_client
        self._membership = membership
        self._peers = peers
        self._caller = Caller(f"node:{name}", "admin", "")

    async def step(self, request: ShrinkRequest) -> ShrinkStatus:
        """Do what is possible now, and report what remains. Raises NoLeader."""
        await self._state_client.replica.barrier()
        leaving = self._members_among(request.names)
        obstacle = hint = ""
        if request.action == "undrain":
            await self._set_draining(leaving, draining=False)
        elif request.action == "remove" and leaving:
            try:
                await self._remove_first(leaving)
            except CronCordError as error:
                obstacle = error.message
                hint = error.hint
        leaving = self._members_among(request.names)
        return ShrinkStatus(
            members=leaving, draining=self._draining(leaving), obstacle=obstacle, hint=hint
        )

    def _members_among(self, names: Sequence[str]) -> tuple[str, ...]:
        voters = self._state_client.replica.status().members
        members = {*members_of(self._state_client.state), *voters}
        return tuple(name for name in names if name in members)

    def _draining(self, names: Sequence[str]) -> tuple[str, ...]:
        nodes = self._state_client.state.nodes
        return tuple(name for name in names if name in nodes and nodes[name].draining)

    async def _remove_first(self, leaving: Sequence[str]) -> None:
        self._check_all_are_up()
        if await self._set_draining(leaving, draining=True):
            return  # the leader may be assigning a last run
        name = leaving[0]
        if name in self._state_client.state.nodes:  # otherwise it is only a voter
            self._check_is_idle(name)
            await self._check_copies(name, leaving)
            self._check_is_idle(name)  # the command may have given up meanwhile
        await self._membership.remove(self._caller, NodeRemoval(name=name))

    def _check_all_are_up(self) -> None:
        state = self._state_client.state
        for node in (state.nodes[name] for name in members_of(state)):
            if node.joining or not node.up:
                raise Conflict(
                    f"{node.name} is {'still joining' if node.joining else 'down'}",
                    hint=f"Start it. If it is permanently gone, run `croncord node remove {node.name}`.",
                )

    async def _set_draining(self, names: Sequence[str], *, draining: bool) -> bool:
        """Return whether that changed a node."""
        nodes = self._state_client.state.nodes
        changed = [name for name in names if name in nodes and nodes[name].draining != draining]
        for name in changed:
            await self._propose_drain(name, draining=draining)
        return bool(changed)

    async def _propose_drain(self, name: str, *, draining: bool) -> None:
        await self._state_client.propose(
            lambda at: DrainNode(at=at, by=self._caller.name, name=name, draining=draining)
        )

    def _check_is_idle(self, name: str) -> None:
        if not self._draining([name]):
            raise Conflict(f"{name} is no longer drained")
        if runs := self._state_client.state.runs_of_node(name):
            raise Conflict(
                f"{name} has active runs, such as {min(run.id for run in runs)}",
                hint="Try again when they have finished, cancel them, or allow more time.",
            )

    async def _check_copies(self, name: str, leaving: Sequence[str]) -> None:
        state = self._state_client.state
        members = members_of(state)
        # In a larger cluster, a log may reach a member that stays only after this removal.
        excluded = leaving if len(members) <= REPLICAS else [name]
        others = [member for member in members if member not in excluded]
        if problem := await self._peers.sole_copies(state.nodes[name].http, others):
            raise Conflict(
                f"{name} reports: {problem}",
                hint="Try again when the other members have copied the data. To give it up, run "
                f"`croncord node remove {name}`.",
            )
