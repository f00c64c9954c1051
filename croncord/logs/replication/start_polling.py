"""Polls each node, in batches, for the runs that have started writing logs.

A run that is claimed ahead of time or waits on a busy node has no log yet, so a log is followed
only once its writer reports that it has started. In a burst, most runs end almost at once and their
logs are fetched in batches. A run is then followed only if it has printed something and is still
active half a second later. If its log is sealed but the run's end is not committed within five
seconds, the copy starts anyway.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from croncord.domain.runs.record import LogInfo
from croncord.errors import CronCordError
from croncord.logs.replication.copying import CopyRequest, PeerAccess
from croncord.protocol.ports import LogKey, LogStatus

LOOK_SECONDS: Final = 0.5
"""Poll interval for a run that has not started. Its end is signalled anyway."""
AT_ONCE: Final = 500
TOGETHER_SECONDS: Final = 0.05
"""Polls that are due within this time join the current request."""
BURST: Final = 20
"""More watched runs than this on one node count as a burst."""

SEALED_LOOKS: Final = 10

_ASSUMED_STARTED: Final = LogStatus(size=1, complete=False, info=LogInfo(bytes=1))
_log = logging.getLogger(__name__)


class _Watched(NamedTuple):
    """A run that is not followed yet."""

    copy_request: CopyRequest
    poll_at: float
    """Event loop time of the next poll."""
    polls: int = 0
    """Consecutive polls that found the run worth following."""


class StartPoller:
    """Watches other nodes' active runs until their logs start. Event loop only."""

    def __init__(self, reach: PeerAccess, *, begun: Callable[[LogKey, CopyRequest], None]) -> None:
        """`begun` is called when a log is ready to follow, or its writer does not respond."""
        self._reach = reach
        self._begun = begun
        self._runs: dict[str, dict[LogKey, _Watched]] = {}
        """Watched runs by node."""
        self._poll_tasks: dict[str, asyncio.Task[None]] = {}
        self._changed = asyncio.Event()

    def watch(self, key: LogKey, copy_request: CopyRequest, *, in_seconds: float) -> None:
        """Start polling for a log after `in_seconds`. Idempotent."""
        name = copy_request.sources[0]
        due = asyncio.get_running_loop().time() + in_seconds
        runs = self._runs.setdefault(name, {})
        known = runs.get(key)
        runs[key] = (
            known._replace(copy_request=copy_request) if known else _Watched(copy_request, due)
        )
        self._changed.set()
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
                self._changed.clear()
                wait = min(run.poll_at for run in runs.values()) - loop.time()
                if wait > 0:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(wait):
                            await self._changed.wait()
                    continue
                until = loop.time() + TOGETHER_SECONDS
                due = [key for key, run in runs.items() if run.poll_at <= until]
                batch = due[:AT_ONCE]
                found = await self._held(name, batch)
                self._note(runs, found, is_burst=len(runs) > BURST)
        finally:
            del self._poll_tasks[name], self._runs[name]

    def _note(
        self,
        runs: dict[LogKey, _Watched],
        found: Mapping[LogKey, LogStatus | None],
        *,
        is_burst: bool,
    ) -> None:
        poll_at = asyncio.get_running_loop().time() + LOOK_SECONDS
        for key, status in found.items():
            run = runs.get(key)
            if run is None:
                continue  # it ended meanwhile
            wanted = 0 if status is None else _polls_needed(status, is_burst=is_burst)
            if wanted and run.polls + 1 >= wanted:
                del runs[key]
                self._begun(key, run.copy_request)
            else:
                runs[key] = _Watched(run.copy_request, poll_at, run.polls + 1 if wanted else 0)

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
        nothing: dict[LogKey, LogStatus | None] = dict.fromkeys(keys)
        return nothing | dict(zip(keys, statuses, strict=False))


def _polls_needed(status: LogStatus, *, is_burst: bool) -> int:
    """Return the consecutive polls with this status needed before following; 0 for never."""
    if not is_burst:
        return 1
    if not status.info.bytes:
        return 0
    return SEALED_LOOKS if status.complete else 2
