"""Compares the cluster ID and the state digest of all members."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

from croncord.domain.divergence import CHECK, recovery_advice, superseded_check
from croncord.domain.health import HealthCheck, named
from croncord.errors import CronCordError
from croncord.operations import Input
from croncord.operations.cluster import GET_CONSISTENCY, ConsistencyView
from croncord.protocol.peer_status import PeerStatus
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.implements import implements
from croncord.state.cluster.worker_orders import members_of

ANSWER_SECONDS: Final = 2.0
ROUNDS: Final = 5
ROUND_PAUSE_SECONDS: Final = 0.2


class ConsistencyService:
    """Finds members whose replicated state has diverged."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._replica = services.replica
        self._name = services.name
        self._peers = services.peers

    @implements(GET_CONSISTENCY)
    async def compare(self, caller: Caller, _given: Input) -> ConsistencyView:
        caller.require("viewer")
        return ConsistencyView(items=await self.checks())

    async def checks(self) -> list[HealthCheck]:
        state = self._replica.state
        names = sorted(name for name in members_of(state) if name != self._name)
        # Digests are comparable only at the same index, and other members are ahead or behind.
        digests: dict[int, str] = {}

        def record(*_applied: object) -> None:
            digests[self._replica.status().applied_index] = self._replica.state.digest()

        async def comparable_status(name: str, url: str) -> PeerStatus | None:
            for _ in range(ROUNDS):
                record()
                status = await self._status_of(name, url)
                if status is None or not status.digest or status.cluster_id != state.cluster_id:
                    break
                if status.applied_index not in digests:
                    await self._state_client.clock.sleep(ROUND_PAUSE_SECONDS)
                if status.applied_index in digests:
                    break
            return status

        unsubscribe = self._replica.subscribe(record)
        try:
            calls = [comparable_status(name, state.nodes[name].http) for name in names]
            statuses = dict(zip(names, await asyncio.gather(*calls), strict=True))
        finally:
            unsubscribe()
        return judge_members(self._name, state.cluster_id, digests, statuses)

    async def _status_of(self, name: str, url: str) -> PeerStatus | None:
        if self._peers is None:
            return None
        with suppress(CronCordError, TimeoutError):  # reported as not compared
            async with asyncio.timeout(ANSWER_SECONDS):
                status = await self._peers.status(url)
            if status.name == name:
                return status
        return None


def judge_members(
    own: str, cluster_id: str, digests: Mapping[int, str], statuses: Mapping[str, PeerStatus | None]
) -> list[HealthCheck]:
    """Compare the other members with this node, whose `digests` are by Raft index."""
    checks = []
    equal = [own]
    same_id = []
    unknown = []
    differences: dict[str, str] = {}
    for name, status in statuses.items():
        if status is None or not status.cluster_id:
            unknown.append(name)
        elif status.superseded_by:
            checks.append(superseded_check(name, status.superseded_by))
        elif status.cluster_id != cluster_id:
            differences[name] = f"has cluster ID {status.cluster_id}, but {own} has {cluster_id}"
        elif not status.digest or status.applied_index not in digests:
            unknown.append(name)
            same_id.append(name)
        elif status.digest != digests[status.applied_index]:
            differences[name] = (
                f"has a different state digest than {own} at Raft entry {status.applied_index}"
            )
        else:
            equal.append(name)
    other_id = {name for name, it in statuses.items() if it and it.cluster_id != cluster_id}
    for name, difference in differences.items():
        # A member without a comparable digest can still confirm this node's cluster ID.
        agreeing = [*equal, *same_id] if name in other_id else equal
        advice = _advice(name, own, agreeing, len(differences))
        checks.append(HealthCheck(CHECK, "bad", f"{name} {difference}", advice))
    if unknown:
        message = f"could not compare the replicated state of {named(unknown)} with that of {own}"
        advice = "Check again when every member is reachable and has caught up."
        checks.append(HealthCheck(CHECK, "warning", message, advice))
    if statuses and not checks:
        return [HealthCheck(CHECK, "ok", "every member has the same cluster ID and state digest")]
    return checks


def _advice(other: str, own: str, equal: Sequence[str], differing: int) -> str:
    if len(equal) > differing:
        return recovery_advice(other)
    if len(equal) < differing:
        return f"Most members differ from {own}. {recovery_advice(own)}"
    return (
        f"Compare the jobs on {own} and {other} to find the node with the wrong data. "
        + recovery_advice("that node")
    )
