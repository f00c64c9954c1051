"""Batched replication of the small logs of finished runs.

Most runs print almost nothing, and requesting such a log costs far more than storing it. Logs that
finish at about the same time on one node are therefore fetched in one request. A log is copied
individually if it is large, or if no source delivers it in a batch.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from croncord.domain.runs.record import LogInfo
from croncord.errors import CronCordError
from croncord.logs.output.counters import is_same_output
from croncord.logs.output.local import LocalLogs
from croncord.logs.output.local_reader import BUNDLE_BYTES
from croncord.logs.replication.copying import CopyRequest, PeerAccess
from croncord.protocol.ports import LogKey

GATHER_SECONDS: Final = 0.01
"""How long to collect logs before sending a request."""
SPACING_SECONDS: Final = 0.09
"""The additional pause after a request, unless there is a backlog. Meanwhile, a log has one copy."""
COMMIT_SPACING_SECONDS: Final = 1.1
"""Copies wait this long after a commit for another to join. Runs are due at full seconds."""
BACKLOG: Final = 100
AT_ONCE: Final = 500
SMALL_BYTES: Final = 32 * 1024

_log = logging.getLogger(__name__)


class _Queued(NamedTuple):
    copy_request: CopyRequest
    closed: LogInfo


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
        self._queues: dict[str, dict[LogKey, _Queued]] = {}
        """The logs that have not been received, by source node."""
        self._storing: dict[LogKey, _Queued] = {}
        """The logs that have been received and wait for their commit."""
        self._tasks: set[asyncio.Task[None]] = set()

    def take(self, key: LogKey, copy_request: CopyRequest, closed: LogInfo | None) -> bool:
        """Queue a log for a batch if it is eligible; return whether it is.

        `closed` describes the complete log. The writer reports it before the run's end is committed.
        """
        if closed is None or not _is_small(closed) or not copy_request.sources:
            return False
        if key in self._storing:
            self._storing[key] = _Queued(copy_request, closed)
            return True
        self._enqueue(copy_request.sources[0], key, _Queued(copy_request, closed))
        return True

    def _enqueue(self, name: str, key: LogKey, queued: _Queued) -> None:
        if name not in self._queues:
            self._queues[name] = {}
            self._keep(asyncio.create_task(self._ask(name), name=f"bundles-{name}"))
        self._queues[name][key] = queued

    def drop(self, key: LogKey) -> None:
        """Cancel a request. A log that has been received is still stored."""
        for queue in (*self._queues.values(), self._storing):
            queue.pop(key, None)

    @property
    def wanted(self) -> set[LogKey]:
        """The logs that are not on disk yet."""
        return set(self._storing).union(*self._queues.values())

    @property
    def on_time(self) -> set[LogKey]:
        """The wanted logs that only wait for the next request or commit."""
        return set(self._storing).union(*(it for it in self._queues.values() if len(it) < BACKLOG))

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _keep(self, task: asyncio.Task[None]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _ask(self, name: str) -> None:
        queue = self._queues[name]
        try:
            while queue:
                await asyncio.sleep(GATHER_SECONDS)
                keys = _next_batch(queue)
                has_backlog = len(queue) >= BACKLOG or len(queue) > len(keys)
                received = self._receive(name, keys, await self._fetch(name, keys))
                if has_backlog:  # a slow disk must hold back the next batch
                    await self._store(received, 0.0)
                else:
                    self._keep(asyncio.create_task(self._store(received, COMMIT_SPACING_SECONDS)))
                    await asyncio.sleep(SPACING_SECONDS)
        finally:
            del self._queues[name]

    async def _fetch(self, name: str, keys: Sequence[LogKey]) -> dict[LogKey, bytes | None]:
        """Request the logs that this node has no part of. None stands for an undelivered one."""
        address = self._reach.address_of(name)
        try:
            keys = self._local.unknown(keys)
            if address is not None and keys:
                outputs = await self._reach.peers.logs_whole(address, keys)
                return dict(zip(keys, outputs, strict=False))
        except CronCordError as error:
            # The individual copies try all sources and report missing logs.
            _log.info("could not fetch a batch of %d run logs from %s: %s", len(keys), name, error)
        return dict.fromkeys(keys)

    def _receive(
        self,
        name: str,
        keys: Sequence[LogKey],
        outputs: Mapping[LogKey, bytes | None],
    ) -> dict[LogKey, tuple[bytes, LogInfo]]:
        """Take these logs off the queue, and return the ones to store."""
        received = {}
        for key in keys:
            if (queued := self._queues[name].pop(key, None)) is None:
                continue
            sources = queued.copy_request.sources
            if output := outputs.get(key):
                self._storing[key] = queued
                received[key] = output, queued.closed
            elif key in outputs and queued.copy_request.closed is not None and name != sources[-1]:
                # A worker that has changed its member uploads to another one than planned.
                self._enqueue(sources[sources.index(name) + 1], key, queued)
            else:
                self._one_by_one(key, queued.copy_request)
        return received

    async def _store(
        self, received: Mapping[LogKey, tuple[bytes, LogInfo]], spacing_seconds: float
    ) -> None:
        held: set[LogKey] = set()
        try:
            held = await self._local.take_whole(received, spacing_seconds)
        except CronCordError as error:
            _log.info("could not store a batch of %d run logs: %s", len(received), error)
        for key, (_, closed) in received.items():
            latest = self._storing.pop(key, None)
            if latest is not None and not (key in held and is_same_output(closed, latest.closed)):
                self._one_by_one(key, latest.copy_request)


def _next_batch(queue: Mapping[LogKey, _Queued]) -> list[LogKey]:
    keys = []
    room = BUNDLE_BYTES // 2  # the rest is for frame headers
    for key, queued in islice(queue.items(), AT_ONCE):
        room -= queued.closed.bytes
        if room < 0:
            break
        keys.append(key)
    return keys


def _is_small(closed: LogInfo) -> bool:
    """Check whether the log is small and was closed by its writer."""
    is_closed = closed.complete and bool(closed.sha256) and not closed.recovered
    return is_closed and closed.bytes <= SMALL_BYTES
