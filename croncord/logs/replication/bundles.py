"""Batched replication of the small logs of finished runs.

Most runs print almost nothing, and requesting such a log costs far more than storing it. Logs that
finish at about the same time on one node are therefore fetched in one request. A log is copied
individually if it is large, or if its node does not respond or runs an older release.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from itertools import islice
from typing import Final

from croncord.domain.runs.record import LogInfo
from croncord.errors import CronCordError
from croncord.logs.output.disk import INLINE_BYTES_MAX
from croncord.logs.output.local import LocalLogs
from croncord.logs.replication.copying import Reach, Wish
from croncord.protocol.ports import LogKey

GATHER_SECONDS: Final = 0.1
"""How long to collect logs before sending a request."""
AT_ONCE: Final = 500

_log = logging.getLogger(__name__)


class Bundles:
    """Fetches small logs in batches from the nodes that wrote them. Event loop only."""

    def __init__(
        self, local: LocalLogs, reach: Reach, *, one_by_one: Callable[[LogKey, Wish], None]
    ) -> None:
        """`one_by_one` is called for each log that a batch did not deliver."""
        self._local = local
        self._reach = reach
        self._one_by_one = one_by_one
        self._wishes: dict[str, dict[LogKey, Wish]] = {}
        """Pending requests by source node. A log stays here until it is stored."""
        self._asking: dict[str, asyncio.Task[None]] = {}

    def take(self, key: LogKey, wish: Wish) -> bool:
        """Queue a log for a batch if it is eligible; return whether it is."""
        if not _is_small(wish.closed) or not wish.sources:
            return False
        name = wish.sources[0]
        self._wishes.setdefault(name, {})[key] = wish
        if name not in self._asking:
            self._asking[name] = asyncio.create_task(self._ask(name), name=f"bundles-{name}")
        return True

    def drop(self, key: LogKey) -> None:
        """Cancel a request. A log that is already in flight is still stored."""
        for wishes in self._wishes.values():
            wishes.pop(key, None)

    @property
    def wanted(self) -> set[LogKey]:
        """The logs that are not stored yet."""
        return {key for wishes in self._wishes.values() for key in wishes}

    async def stop(self) -> None:
        tasks = list(self._asking.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _ask(self, name: str) -> None:
        wishes = self._wishes[name]
        try:
            while wishes:
                await asyncio.sleep(GATHER_SECONDS)
                some = dict(islice(wishes.items(), AT_ONCE))
                held = await self._fetch(name, some)
                for key, wish in some.items():
                    latest = wishes.pop(key, None)
                    if latest is not None and not (key in held and latest == wish):
                        self._one_by_one(key, latest)
        finally:
            del self._asking[name], self._wishes[name]

    async def _fetch(self, name: str, wishes: Mapping[LogKey, Wish]) -> set[LogKey]:
        """Fetch these logs from a node and return the keys that were stored."""
        address = self._reach.address_of(name)
        try:
            keys = self._local.unknown(wishes)
            if address is None or not keys:
                return set()
            outputs = await self._reach.peers.logs_whole(address, keys)
            return await self._local.take_whole(
                {
                    key: (output, agreed)
                    for key, output in zip(keys, outputs, strict=False)
                    if output is not None and (agreed := wishes[key].closed) is not None
                }
            )
        except CronCordError as error:
            # The individual copies try all sources and report missing logs.
            _log.info(
                "could not fetch a batch of %d run logs from %s: %s", len(wishes), name, error
            )
            return set()


def _is_small(closed: LogInfo | None) -> bool:
    """Check whether the log was closed by its writer and may fit inline in its index row."""
    if closed is None or closed.bytes > INLINE_BYTES_MAX:
        return False
    return closed.complete and bool(closed.sha256) and not closed.recovered
