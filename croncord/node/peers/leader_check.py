"""Polls the other nodes for their leader while this node has none.

This lets a node distinguish its own isolation from a cluster-wide outage.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from croncord.clock import Clock, sleep_in_step
from croncord.errors import CronCordError
from croncord.node.peers.client import RefusedCall
from croncord.protocol.peer_status import PeerAnswer, PeerStatus
from croncord.protocol.peers import Peers
from croncord.state.port import Replica, ReplicaStatus

PERIOD_SECONDS: Final = 1.0
ANSWER_SECONDS: Final = 2.0


class PeerCheck:
    """Holds the latest peer responses, which are cleared while a leader is known."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        clock: Clock,
        peers: Peers,
        seeds: Sequence[str] = (),
        hint: Callable[[str, str], None] = lambda _name, _raft: None,
    ) -> None:
        """Set up the check.

        `seeds` are user-configured HTTP URLs, which still work after all nodes have changed
        address. `hint` is called with the Raft address of each responding node and of its leader.
        """
        self._seeds = seeds
        self._hint = hint
        self._name = name
        self._replica = replica
        self._clock = clock
        self._peers = peers
        self._answers: dict[str, PeerAnswer] = {}

    def answers(self) -> Mapping[str, PeerAnswer]:
        """Return the latest response of each other node, by name."""
        return self._answers

    async def run(self) -> None:
        """Poll periodically until cancelled."""
        while True:
            await sleep_in_step(self._clock, PERIOD_SECONDS)
            await self.look()

    async def look(self) -> None:
        """Poll all other nodes once, unless there is a leader with a quorum."""
        if _has_leader(self._replica.status()):
            self._answers = {}
            return
        nodes = self._replica.state.nodes.values()
        expected = {node.http: node.name for node in nodes if node.http and node.name != self._name}
        urls = list(dict.fromkeys((*expected, *self._seeds)))
        answers = await asyncio.gather(*map(self._ask, urls))
        found: dict[str, PeerAnswer] = {}
        for url, answer in zip(urls, answers, strict=True):
            name = self._identify(answer.status) or expected.get(url)
            if name is not None and (answer.status is not None or name not in found):
                found[name] = answer
        self._answers = {} if _has_leader(self._replica.status()) else found

    def _identify(self, status: PeerStatus | None) -> str | None:
        """Return the responder's name, and report Raft addresses."""
        if status is None or status.name in ("", self._name):
            return None
        for name, raft in ((status.name, status.raft), (status.leader, status.leader_raft)):
            if name and raft and name != self._name:
                self._hint(name, raft)
        return status.name

    async def _ask(self, http: str) -> PeerAnswer:
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                return await self._answer_of(http)
        except (CronCordError, TimeoutError):
            return PeerAnswer(None, "is not responding")

    async def _answer_of(self, http: str) -> PeerAnswer:
        try:
            return self._unless_foreign(await self._peers.status(http))
        except RefusedCall as refusal:
            problem = f"rejects requests from this node: {refusal.reason}"
        return PeerAnswer(PeerStatus(has_leader=await self._peers.is_ready(http)), problem)

    def _unless_foreign(self, status: PeerStatus) -> PeerAnswer:
        # A node knows the cluster ID only after its first contact with a leader since startup.
        known = {self._replica.state.cluster_id, status.cluster_id} - {""}
        if len(known) > 1:
            return PeerAnswer(None, "belongs to a different cluster")
        return PeerAnswer(status)


def _has_leader(status: ReplicaStatus) -> bool:
    return status.leader is not None and status.has_quorum
