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
from croncord.logs.replication.copying import CopyRequest, PeerAccess
from croncord.protocol.ports import LogKey

GATHER_SECONDS: Final = 0.1
"""How long to collect logs before sending a request."""
AT_ONCE: Final = 500

_log = logging.getLogger(__name__)


class Bundles:
    """Fetches small logs in batches from the nodes that wrote them. Event loop only."""

    def __init__(
        self,
        local: LocalLogs,
        reach: PeerAccess,
        *,
        one_by_one: Callable[[LogKey, CopyRequest], None],
    ) -> None:
        """`one_by_one` is called for each log that a batch did not deliver."""
        self._local = local
        self._reach = reach
        self._one_by_one = one_by_one
        self._requests: dict[str, dict[LogKey, CopyRequest]] = {}
        """Pending requests by source node. A log stays here until it is stored."""
        self._fetch_tasks: dict[str, asyncio.Task[None]] = {}

    def take(self, key: LogKey, copy_request: CopyRequest) -> bool:
        """Queue a log for a batch if it is eligible; return whether it is."""
        if not _is_small(copy_request.closed) or not copy_request.sources:
            return False
        name = copy_request.sources[0]
        self._requests.setdefault(name, {})[key] = copy_request
        if name not in self._fetch_tasks:
            self._fetch_tasks[name] = asyncio.create_task(self._ask(name), name=f"bundles-{name}")
        return True

    def drop(self, key: LogKey) -> None:
        """Cancel a request. A log that is already in flight is still stored."""
        for requests in self._requests.values():
            requests.pop(key, None)

    @property
    def wanted(self) -> set[LogKey]:
        """The logs that are not stored yet."""
        return {key for requests in self._requests.values() for key in requests}

    async def stop(self) -> None:
        tasks = list(self._fetch_tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _ask(self, name: str) -> None:
        requests = self._requests[name]
        try:
            while requests:
                await asyncio.sleep(GATHER_SECONDS)
                batch = dict(islice(requests.items(), AT_ONCE))
                held = await self._fetch(name, batch)
                for key, copy_request in batch.items():
                    latest = requests.pop(key, None)
                    if latest is not None and not (key in held and latest == copy_request):
                        self._one_by_one(key, latest)
        finally:
            del self._fetch_tasks[name], self._requests[name]

    async def _fetch(self, name: str, requests: Mapping[LogKey, CopyRequest]) -> set[LogKey]:
        """Fetch these logs from a node and return the keys that were stored."""
        address = self._reach.address_of(name)
        try:
            keys = self._local.unknown(requests)
            if address is None or not keys:
                return set()
            outputs = await self._reach.peers.logs_whole(address, keys)
            return await self._local.take_whole(
                {
                    key: (output, state)
                    for key, output in zip(keys, outputs, strict=False)
                    if output is not None and (state := requests[key].closed) is not None
                }
            )
        except CronCordError as error:
            # The individual copies try all sources and report missing logs.
            _log.info(
                "could not fetch a batch of %d run logs from %s: %s", len(requests), name, error
            )
            return set()


def _is_small(closed: LogInfo | None) -> bool:
    """Check whether the log was closed by its writer and may fit inline in its index row."""
    if closed is None or closed.bytes > INLINE_BYTES_MAX:
        return False
    return closed.complete and bool(closed.sha256) and not closed.recovered
