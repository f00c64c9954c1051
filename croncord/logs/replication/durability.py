"""Tracks how much of this node's active logs is confirmed: on disk on most replicas.

Once a second, the writing node asks each replica how much of these logs it has on disk. Neither
scripts nor readers wait for confirmation. The result shows how much would be lost if this host were
destroyed.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Final

from croncord.clock import Clock
from croncord.clock.changes import next_change
from croncord.domain.runs.log_replicas import confirmed
from croncord.errors import CronCordError
from croncord.logs.output.local import LocalLogs
from croncord.protocol.peers import Peers
from croncord.protocol.ports import LogKey
from croncord.state.port import Replica

LOOK_SECONDS: Final = 1.0
AT_ONCE: Final = 500


class DurabilityTracker:
    """Tracks the confirmed byte count of each log that this node writes."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        local: LocalLogs,
        peers: Peers,
        address_of: Callable[[str], str | None],
        clock: Clock,
    ) -> None:
        self._name = name
        self._replica = replica
        self._local = local
        self._peers = peers
        self._address_of = address_of
        self._clock = clock
        self._confirmed: dict[LogKey, int] = {}

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            await self.ask()
            if not self._confirmed and not self._replica.state.open_runs:
                await next_change(self._replica)
            await self._clock.sleep(LOOK_SECONDS)

    async def ask(self) -> None:
        """Poll once. An unresponsive replica counts as having nothing."""
        ensembles = {
            key: run.replicas
            for key in self._local.written
            if (run := self._replica.state.open_runs.get(key.run_id)) is not None
        }
        wanted: defaultdict[str, list[LogKey]] = defaultdict(list)
        for key, members in ensembles.items():
            for name in members:
                if name != self._name:
                    wanted[name].append(key)
        durable: defaultdict[LogKey, list[int]] = defaultdict(list)
        for key in ensembles:
            status = self._local.status(key)
            durable[key].append(0 if status is None else status.durable_bytes)
        answers = await asyncio.gather(*(self._held_by(*item) for item in wanted.items()))
        for answer in answers:
            for key, size in answer.items():
                durable[key].append(size)
        self._confirmed = {
            key: confirmed(durable[key], len(members)) for key, members in ensembles.items()
        }

    async def _held_by(self, name: str, keys: Sequence[LogKey]) -> dict[LogKey, int]:
        address = self._address_of(name)
        if address is None:
            return {}
        found: dict[LogKey, int] = {}
        try:
            for start in range(0, len(keys), AT_ONCE):
                batch = keys[start : start + AT_ONCE]
                statuses = await self._peers.logs_held(address, batch)
                found |= {
                    key: status.durable_bytes
                    for key, status in zip(batch, statuses, strict=False)
                    if status is not None
                }
        except CronCordError:
            pass  # keep the responses received so far
        return found

    def unconfirmed_bytes(self) -> int:
        """Return the unconfirmed log bytes of the scripts running on this node."""
        total = 0
        for key in self._local.written:
            live = self._local.live(key)
            if live is not None:
                total += max(0, live.tally.bytes - self._confirmed.get(key, 0))
        return total
