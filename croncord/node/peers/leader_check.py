"""Asks the other nodes who leads, while this one hears no leader.

Without it a node that is cut off cannot tell its own trouble from that of the whole cluster.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Final, Protocol

from croncord.clock import Clock
from croncord.errors import CronCordError, NotFound
from croncord.node.peers.client import RefusedCall
from croncord.protocol.peer_status import PeerAnswer, PeerStatus
from croncord.state.port import Replica, ReplicaStatus

PERIOD_SECONDS: Final = 1.0
ANSWER_SECONDS: Final = 2.0


class Asker(Protocol):
    """The calls that are needed: `HttpPeers`."""

    async def status(self, node_http: str) -> PeerStatus:
        """Ask a node who leads. Raises NotFound from an older release, RefusedCall."""

    async def is_ready(self, node_http: str) -> bool:
        """Ask a node, as anybody may, whether it is a member of a led cluster."""


class PeerCheck:
    """Keeps the latest answers; none while a leader is heard."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        clock: Clock,
        peers: Asker,
        seeds: Sequence[str] = (),
        hint: Callable[[str, str], None] = lambda _name, _raft: None,
    ) -> None:
        """`seeds` are web addresses that a person gave: they hold when all nodes have moved.

        `hint` is told the Raft addresses of each node that answers and of its leader.
        """
        self._seeds = seeds
        self._hint = hint
        self._name = name
        self._replica = replica
        self._clock = clock
        self._peers = peers
        self._answers: dict[str, PeerAnswer] = {}

    def answers(self) -> Mapping[str, PeerAnswer]:
        """How the other nodes answered last, by name."""
        return self._answers

    async def run(self) -> None:
        """Ask as long as no leader is heard; cancel to stop."""
        while True:
            await self._clock.sleep(PERIOD_SECONDS)
            await self.look()

    async def look(self) -> None:
        """Ask all others once, unless a leader is heard."""
        if _is_led(self._replica.status()):
            self._answers = {}
            return
        nodes = self._replica.state.nodes.values()
        expected = {node.http: node.name for node in nodes if node.http and node.name != self._name}
        urls = list(dict.fromkeys((*expected, *self._seeds)))
        answers = await asyncio.gather(*map(self._ask, urls))
        found: dict[str, PeerAnswer] = {}
        for url, answer in zip(urls, answers, strict=True):
            name = self._meet(answer.status) or expected.get(url)
            if name is not None and (answer.status is not None or name not in found):
                found[name] = answer
        self._answers = {} if _is_led(self._replica.status()) else found

    def _meet(self, status: PeerStatus | None) -> str | None:
        """Return which member of this cluster answered, if it told, and pass on where it is."""
        if status is None or status.name in ("", self._name):
            return None
        # A node knows it only after it has heard a leader since its start.
        known = {self._replica.state.cluster_id, status.cluster_id} - {""}
        if len(known) > 1:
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
        problem = ""
        try:
            return PeerAnswer(await self._peers.status(http))
        except NotFound:
            pass  # an older release
        except RefusedCall as refusal:
            problem = f"rejects requests from this node: {refusal.reason}"
        return PeerAnswer(PeerStatus(has_leader=await self._peers.is_ready(http)), problem)


def _is_led(status: ReplicaStatus) -> bool:
    return status.leader is not None and status.has_quorum
