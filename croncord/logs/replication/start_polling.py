"""Polls each node, in batches, for the runs that have started writing logs.

A run that is claimed ahead of time or waits on a busy node has no log yet, so a log is followed
only once its writer reports that it has started. In a burst, most runs end almost at once and their
logs are fetched in batches. A run is then followed only if it has printed something and is still
active half a second later. A log that is already closed joins a batch, even if the run's end is not
committed yet.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from croncord.domain.runs.record import LogInfo
from croncord.errors import CronCordError
from croncord.logs.replication.copying import CopyRequest, PeerAccess
from croncord.protocol.ports import LogKey, LogStatus

LOOK_SECONDS: Final = 0.5
"""Poll interval for a run that has not started. Its end is signalled anyway."""
AT_ONCE: Final = 500
BURST: Final = 20
"""More watched runs than this on one node count as a burst."""

_ASSUMED_STARTED: Final = LogStatus(size=1, complete=False, info=LogInfo(bytes=1))
_log = logging.getLogger(__name__)


class _Watched(NamedTuple):
    """A run that is not followed yet."""

    copy_request: CopyRequest
    poll_at: float
    """Event loop time from which it is polled."""
    has_printed: bool = False


class StartPoller:
    """Watches other nodes' active runs until their logs start. Event loop only."""

    def __init__(
        self, reach: PeerAccess, *, begun: Callable[[LogKey, CopyRequest, LogInfo | None], None]
    ) -> None:
        """`begun` is called when a log is ready to copy, or its writer does not respond.

        Its last argument describes the log if it is closed.
        """
        self._reach = reach
        self._begun = begun
        self._runs: dict[str, dict[LogKey, _Watched]] = {}
        """Watched runs by node."""
        self._poll_tasks: dict[str, asyncio.Task[None]] = {}

    def watch(self, key: LogKey, copy_request: CopyRequest, *, in_seconds: float) -> None:
        """Start polling for a log after `in_seconds`. Idempotent."""
        name = copy_request.sources[0]
        due = asyncio.get_running_loop().time() + in_seconds
        runs = self._runs.setdefault(name, {})
        known = runs.get(key)
        runs[key] = (
            known._replace(copy_request=copy_request) if known else _Watched(copy_request, due)
        )
        if name not in self._poll_tasks:
            self._poll_tasks[name] = asyncio.create_task(
                self._poll(name), name=f"beginnings-{name}"
            )

    def forget(self, key: LogKey) -> None:
        """Stop polling for a log."""
        for runs in self._runs.values():
            runs.pop(key, None)

    @property
    def watched(self) -> set[LogKey]:
        """The logs that are not followed yet."""
        return {key for runs in self._runs.values() for key in runs}

    async def stop(self) -> None:
        tasks = list(self._poll_tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _poll(self, name: str) -> None:
        runs = self._runs[name]
        loop = asyncio.get_running_loop()
        try:
            while runs:
                now = loop.time()
                is_burst = len(runs) > BURST
                due = [key for key, run in runs.items() if run.poll_at <= now]
                for first in range(0, len(due), AT_ONCE):
                    found = await self._held(name, due[first : first + AT_ONCE])
                    self._note(runs, found, is_burst=is_burst)
                await asyncio.sleep(LOOK_SECONDS)
        finally:
            del self._poll_tasks[name], self._runs[name]

    def _note(
        self,
        runs: dict[LogKey, _Watched],
        found: Mapping[LogKey, LogStatus | None],
        *,
        is_burst: bool,
    ) -> None:
        for key, status in found.items():
            if status is None or (run := runs.get(key)) is None:
                continue
            if status.complete or run.has_printed or not is_burst:
                del runs[key]
                self._begun(key, run.copy_request, status.info if status.complete else None)
            elif status.info.bytes:
                runs[key] = run._replace(has_printed=True)

    async def _held(self, name: str, keys: Sequence[LogKey]) -> Mapping[LogKey, LogStatus | None]:
        """Return a node's status for each log. If it is unreachable, assume that all have data."""
        fallback = dict.fromkeys(keys, _ASSUMED_STARTED)
        address = self._reach.address_of(name)
        if address is None:
            return fallback
        try:
            statuses = await self._reach.peers.logs_held(address, keys)
        except CronCordError as error:
            # The individual copies report further failures.
            _log.info("could not ask %s which of %d runs have started: %s", name, len(keys), error)
            return fallback
        return dict(zip(keys, statuses, strict=False))
