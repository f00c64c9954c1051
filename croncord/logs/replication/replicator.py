"""Pull-based log replication: this node connects to the writing node and follows it.

- `want(key, sources, closed=None)`: the run is active. Follow the first source once it has data,
  and fall back to the others if it does not respond.
- `want(key, sources, closed=info)`: the run has ended. Fetch the rest, verify the digest and close
  the copy. Small logs are fetched in batches.
- `drop(key)`: stop copying and keep the stored data.

If a run ended without a digest because its node was lost, every source is queried once and the
longest prefix is kept.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Final

from croncord.domain.runs.record import LogInfo
from croncord.logs.output.local import LocalLogs
from croncord.logs.replication.bundles import Bundles
from croncord.logs.replication.copying import Copying, CopyRequest, PeerAccess
from croncord.logs.replication.start_polling import StartPoller
from croncord.protocol.peers import Peers
from croncord.protocol.ports import LogKey

PAUSE_SECONDS: Final = 0.2
FOLLOWING_MAX: Final = 512
"""The logs of further active runs are copied after the runs end."""
PULLING_MAX: Final = 8

_log = logging.getLogger(__name__)


class Replicator:
    """Maintains this node's log replicas. Create and use it only on the event loop."""

    def __init__(
        self,
        local: LocalLogs,
        peers: Peers,
        *,
        node: str,
        address_of: Callable[[str], str | None],
        pause_seconds: float = PAUSE_SECONDS,
    ) -> None:
        """Create the replicator for the node named `node`.

        `address_of` returns a node's HTTP address, or None if it is unknown. `pause_seconds` is the
        initial backoff after a round in which no source had new data.
        """
        self._local = local
        self._reach = PeerAccess(peers, address_of)
        self._node = node
        self._pause_seconds = pause_seconds
        self._limits = {
            True: asyncio.Semaphore(FOLLOWING_MAX),
            False: asyncio.Semaphore(PULLING_MAX),
        }
        self._start_poller = StartPoller(self._reach, begun=self._fetch)
        self._bundles = Bundles(local, self._reach, one_by_one=self._copy)
        self._copying: dict[LogKey, tuple[Copying, asyncio.Task[None]]] = {}
        self._ending: dict[LogKey, asyncio.Task[None]] = {}

    def want(
        self,
        key: LogKey,
        source_nodes: Sequence[str],
        closed: LogInfo | None,
        *,
        starts_in_seconds: float = 0.0,
        again: bool = False,
    ) -> None:
        """Start replicating a log. Idempotent.

        `source_nodes` starts with the writing node; if that is this node and the run is active,
        there is nothing to copy. `closed` is the committed metadata of an ended run. A run claimed
        ahead of time has nothing to copy before `starts_in_seconds`. `again` means that the log
        continues after it was closed while its writer was unreachable.
        """
        if closed is None and source_nodes and source_nodes[0] == self._node:
            return
        sources = tuple(name for name in source_nodes if name != self._node)
        copy_request = CopyRequest(sources, closed, again=again)
        if closed is not None:
            self._start_poller.forget(key)
        if self._is_copied(key) or again:
            self._copy(key, copy_request)
        elif closed is None and copy_request.sources:
            self._start_poller.watch(key, copy_request, in_seconds=starts_in_seconds)
        else:
            self._fetch(key, copy_request, closed)

    def _fetch(self, key: LogKey, copy_request: CopyRequest, closed: LogInfo | None) -> None:
        if self._is_copied(key) or not self._bundles.take(key, copy_request, closed):
            self._copy(key, copy_request)

    def _is_copied(self, key: LogKey) -> bool:
        _, task = self._copying.get(key, (None, None))
        return task is not None and not task.done()

    def _copy(self, key: LogKey, copy_request: CopyRequest) -> None:
        """Copy a log individually."""
        self._bundles.drop(key)
        copying, task = self._copying.get(key, (None, None))
        if copying is not None and task is not None and not task.done():
            copying.change(copy_request)
            return
        copying = Copying(key, copy_request, self._local, self._reach)
        task = asyncio.create_task(self._run(copying, self._ending.get(key)))
        self._copying[key] = (copying, task)
        task.add_done_callback(lambda done: self._forget(key, done))

    async def _run(self, copying: Copying, earlier: asyncio.Task[None] | None) -> None:
        if earlier is not None:
            await asyncio.wait([earlier])
        await copying.run(self._limits, self._pause_seconds)

    def drop(self, key: LogKey) -> None:
        """Stop copying a log. The stored data remains readable."""
        self._start_poller.forget(key)
        self._bundles.drop(key)
        _, task = self._copying.pop(key, (None, None))
        if task is not None and not task.done():
            self._ending[key] = task
            task.cancel()

    @property
    def wanted(self) -> frozenset[LogKey]:
        """The logs that are still being copied."""
        return frozenset(self._copying) | self._start_poller.watched | self._bundles.wanted

    @property
    def fetching(self) -> set[LogKey]:
        """The closed logs that are being copied, except those that are `missing`."""
        copies = (copying for copying, _ in self._copying.values() if not copying.is_missing)
        return {
            it.key for it in copies if it.copy_request.closed is not None
        } | self._bundles.wanted

    @property
    def missing(self) -> set[LogKey]:
        """The closed logs that no reachable source has complete. They are retried until dropped."""
        return {key for key, (copying, _) in self._copying.items() if copying.is_missing}

    @property
    def overdue(self) -> set[LogKey]:
        """The closed logs still to copy, except the few that a busy node always has in a batch."""
        return (self.fetching | self.missing) - self._bundles.on_time

    async def stop(self) -> None:
        await self._start_poller.stop()
        await self._bundles.stop()
        for key in list(self._copying):
            self.drop(key)
        if self._ending:
            await asyncio.wait(list(self._ending.values()))

    def _forget(self, key: LogKey, done: asyncio.Task[None]) -> None:
        if self._ending.get(key) is done:
            del self._ending[key]
        _, task = self._copying.get(key, (None, None))
        if task is done:
            del self._copying[key]
        if not done.cancelled() and done.exception() is not None:
            _log.error("failed to copy the log of run %s", key.run_id, exc_info=done.exception())
