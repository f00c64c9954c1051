"""Polls other nodes' clocks: the leader's every few seconds, other voters' less often.

While this host's clock is suspect, all are polled every second.
"""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta
from typing import Final

from croncord.clock import sleep_in_step
from croncord.clock.cluster import ClockReading, ClusterClock
from croncord.errors import CronCordError
from croncord.node.peers.node_reports import NodeReports
from croncord.state.port import Replica

LOOK_SECONDS: Final = 1.0
LEADER_SECONDS: Final = 5.0
OTHERS_SECONDS: Final = 30.0
ANSWER_SECONDS: Final = 2.0


class ClockWatch:
    """Compares this node's clock with the others'. There is one per node."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        clock: ClusterClock,
        book: NodeReports,
        ask: Callable[[str], Awaitable[ClockReading]],
    ) -> None:
        """`ask` reads the clock at a node's address."""
        self._name = name
        self._replica = replica
        self._clock = clock
        self._reports = book
        self._ask = ask
        self._asked_at: dict[str, float] = {}

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            await self.look()
            await sleep_in_step(self._clock, LOOK_SECONDS)

    async def look(self) -> None:
        """Poll the nodes that are due, and compare the clocks."""
        status = self._replica.status()
        others = {*status.members, status.leader or self._name} - {self._name}
        now = self._clock.machine.boottime()
        in_question = self._clock.is_overruled
        due = [
            name
            for name in sorted(others)
            if in_question
            or now - self._asked_at.get(name, -OTHERS_SECONDS)
            >= (LEADER_SECONDS if name == status.leader else OTHERS_SECONDS)
        ]
        await asyncio.gather(*(self._ask_one(name) for name in due))
        self._clock.compare(others)

    async def _ask_one(self, name: str) -> None:
        node = self._replica.state.nodes.get(name)
        if node is None:
            return
        asked_at = self._asked_at[name] = self._clock.machine.boottime()
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                reading = await self._ask(node.http)
        except (CronCordError, TimeoutError):
            return  # its previous reading still counts until the next poll
        answered_at = self._clock.machine.boottime()
        self._clock.note(name, reading, asked_at=asked_at, answered_at=answered_at)

    def leader_now(self) -> datetime:
        """Return the leader's effective time."""
        return self._clock.machine.now() - timedelta(milliseconds=self.ahead_of_leader_ms())

    def ahead_of_leader_ms(self) -> int:
        """Return how far this host's clock is ahead of the leader's effective time."""
        leader = self._replica.status().leader
        if leader == self._name or leader is None:
            leaders = self._clock.now()
        elif (reported := self._clock.time_of(leader)) is not None:
            leaders = reported
        else:  # until this leader's clock has been read, the last reported offset stands
            return self._reports.index.offsets_ms.get(self._name, 0)
        return round((self._clock.machine.now() - leaders).total_seconds() * 1000)
