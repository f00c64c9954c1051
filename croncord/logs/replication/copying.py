"""Replication of one log: follow it while it grows, then complete and verify the copy.

Copying resumes at the end of the local copy, so it can be interrupted and restarted at any time.
"""

import asyncio
import logging
import random
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from croncord.domain.runs.record import LogInfo
from croncord.errors import CronCordError
from croncord.logs.output.counters import can_supply, is_same_output
from croncord.logs.output.local import LocalLogs
from croncord.logs.output.reading import closing, framed_prefix_sha256
from croncord.protocol.peers import Peers
from croncord.protocol.ports import LogKey

PAUSE_SECONDS_MAX: Final = 10.0
COMMIT_WAIT_SECONDS: Final = 1.0
NOT_BEGUN_SECONDS: Final = 1.0
"""Poll interval for a run that is still waiting on a busy node. Its end is signalled anyway."""
ROUNDS_UNTIL_MISSING: Final = 5
"""Failed rounds, three to six seconds, in which the sources have time to complete their own copies."""

_log = logging.getLogger(__name__)


class CopyRequest(NamedTuple):
    """A request to copy one log."""

    sources: tuple[str, ...]
    """Other nodes that may have the log, starting with its writer."""
    closed: LogInfo | None
    """The log's committed metadata once the run has ended; None while it is active."""
    again: bool = False
    """Whether to reopen a copy that was closed while its writer was unreachable."""


class PeerAccess(NamedTuple):
    """The client and address lookup for calling other nodes."""

    peers: Peers
    address_of: Callable[[str], str | None]


class Copying:
    """Copies one log until it is complete. Start `run` as a separate task."""

    def __init__(
        self, key: LogKey, copy_request: CopyRequest, local: LocalLogs, reach: PeerAccess
    ) -> None:
        self.key = key
        self.copy_request = copy_request
        self._local = local
        self._reach = reach
        self._changed = asyncio.Event()
        self._failures = 0
        self._is_stuck = False
        """Whether the last fetch failed without returning data, so this copy may have diverged."""
        self.is_missing = False
        """Whether the run has ended and no reachable source has its complete log."""

    def change(self, copy_request: CopyRequest) -> None:
        """Replace the request, interrupting any pause between rounds."""
        if copy_request != self.copy_request:
            self.copy_request = copy_request
            self._failures = 0
            self.is_missing = False
            self._changed.set()

    async def run(self, limits: dict[bool, asyncio.Semaphore], pause_seconds: float) -> None:
        """Try the sources until the copy is complete. `limits[True]` applies to active runs."""
        try:
            while True:
                self._changed.clear()
                limit = limits[self.copy_request.closed is None]
                # An active run without a free slot is retried later, or when it ends.
                if self.copy_request.closed is not None or not limit.locked():
                    async with limit:
                        if await self._round() and not self._needs_repair():
                            return
                        if self._failures >= ROUNDS_UNTIL_MISSING:
                            await self._note_if_missing()
                longest = min(pause_seconds * 2**self._failures, PAUSE_SECONDS_MAX)
                held = self._local.status(self.key)
                if self.copy_request.closed is None and (held is None or held.size == 0):
                    longest = max(longest, NOT_BEGUN_SECONDS)
                self._failures = min(self._failures + 1, 10)
                with suppress(TimeoutError):
                    pause = longest * random.uniform(0.5, 1)  # noqa: S311 - spreads the load only
                    async with asyncio.timeout(pause):
                        await self._changed.wait()
        finally:
            self._local.rest(self.key)

    async def _round(self) -> bool:
        copy_request = self.copy_request
        if self._is_whole(copy_request) or (
            copy_request.closed is not None and await self._close_here(copy_request.closed)
        ):
            return True
        sources = copy_request.sources
        if copy_request.closed is None and not self._failures:
            # The writer of an active run has the most data; the others are only a fallback.
            sources = sources[:1]
        for place, name in enumerate(sources):
            address = self._reach.address_of(name)
            if address is None or self.copy_request != copy_request:
                continue  # if the request changed, the next round starts at once
            if self._is_uploaded_here():
                break
            try:
                if copy_request.closed is None:
                    is_whole = await self._follow(address, follow=place == 0)
                else:
                    is_whole = await self._complete(address, copy_request.closed)
            except CronCordError as error:
                # The next source or round resumes where this one stopped.
                level = logging.DEBUG if self._failures else logging.INFO
                _log.log(
                    level,
                    "could not copy the log of run %s from %s: %s",
                    self.key.run_id,
                    name,
                    error,
                )
            else:
                if is_whole:
                    return True
        return (
            copy_request == self.copy_request
            and copy_request.closed is not None
            and not copy_request.closed.sha256
        )

    def _is_uploaded_here(self) -> bool:
        """Check whether an active run's worker has turned to this node, so no source has more."""
        return self.copy_request.closed is None and self._local.is_written(self.key)

    def _needs_repair(self) -> bool:
        """Check for corruption reported during the round, which starts no separate copy."""
        closed = self.copy_request.closed
        return closed is not None and bool(closed.sha256) and self._local.is_damaged(self.key)

    async def _note_if_missing(self) -> None:
        """Set `is_missing` if the sources lack the log, as opposed to a local failure."""
        closed = self.copy_request.closed
        self.is_missing = closed is not None and not await self._has_source(closed)

    async def _has_source(self, closed: LogInfo) -> bool:
        for address in filter(None, map(self._reach.address_of, self.copy_request.sources)):
            with suppress(CronCordError):  # an unreachable node is no source
                remote_status = await self._reach.peers.log_status(address, self.key)
                if (
                    remote_status is not None
                    and remote_status.complete
                    and can_supply(remote_status.info, closed)
                ):
                    return True
        return False

    def _is_whole(self, copy_request: CopyRequest) -> bool:
        status = self._local.status(self.key)
        if status is None or not status.complete:
            return False
        if copy_request.closed is None:
            return not copy_request.again
        return is_same_output(status.info, copy_request.closed)

    async def _follow(self, address: str, *, follow: bool) -> bool:
        """Stream the log; return True if the source is closed and the digests match."""
        await self._unless_changed(self._take(address, follow=follow))
        # The stream ended, so the run's result is about to be committed. It includes the digest,
        # which saves a request to the source.
        with suppress(TimeoutError):
            async with asyncio.timeout(COMMIT_WAIT_SECONDS):
                await self._changed.wait()
            return False
        status = await self._reach.peers.log_status(address, self.key)
        if status is None or not status.complete:
            return False
        return await self._close_if(status.info)

    async def _complete(self, address: str, closed: LogInfo) -> bool:
        """Fetch the rest of a finished log; return True if it has the committed digest.

        A corrupted copy is truncated at the corruption, and a diverged copy is deleted, but only if
        the source has a complete one.
        """
        if self._local.is_damaged(self.key):
            verified = await self._reach.peers.log_check(address, self.key)
            if verified is None or not verified.complete or not can_supply(verified.info, closed):
                return False
            await self._local.cut_back(self.key)
        local_status = self._local.status(self.key)
        if local_status is None or not (local_status.complete or self._is_stuck):
            if local_status is not None and await self._close_if(closed):
                return True
            self._is_stuck = True
            await self._take(address, follow=False)
            self._is_stuck = False
            if await self._close_if(closed):
                return True
        remote_status = await self._reach.peers.log_status(address, self.key)
        if (
            remote_status is None
            or not remote_status.complete
            or not can_supply(remote_status.info, closed)
        ):
            return False
        closed = remote_status.info
        local_status = self._local.status(self.key)
        if local_status is not None and await self._is_prefix(address, local_status.size):
            await self._local.reopen(self.key)  # more was committed after it was closed here
        else:
            _log.warning(
                "this node's copy of the log of run %s differs from the cluster's version; copying it again",
                self.key.run_id,
            )
            await self._local.delete([self.key])
        self._is_stuck = False
        await self._take(address, follow=False)
        return await self._close_if(closed)

    async def _is_prefix(self, address: str, size: int) -> bool:
        theirs = await self._reach.peers.log_prefix_sha256(address, self.key, size)
        return theirs == await framed_prefix_sha256(self._local, self.key, size)

    async def _close_here(self, closed: LogInfo) -> bool:
        """Close a recovered log without fetching if the local copy matches the committed one."""
        local_status = self._local.status(self.key)
        held_bytes = 0 if local_status is None else local_status.info.bytes
        if not closed.recovered or held_bytes != closed.bytes:
            return False
        if self._local.is_damaged(self.key) or (local_status is not None and local_status.complete):
            return False
        await self._local.begin(self.key, behind=True, repairs=True)
        return await self._close_if(closed)

    async def _take(self, address: str, *, follow: bool) -> None:
        if self.copy_request.again:
            await self._local.reopen(self.key)
        status = self._local.status(self.key)
        offset = status.size if status is not None else 0
        # An empty copy must not serve readers until its source has responded.
        begin = partial(
            self._local.begin,
            self.key,
            behind=not follow or offset == 0,
            repairs=self.copy_request.again or self.copy_request.closed is not None,
        )
        # Create no copy of a finished log before the source responds: it may have deleted it.
        is_begun = follow or status is not None
        if is_begun:
            await begin()
        stream = self._reach.peers.log_stream(address, self.key, offset=offset, follow=follow)
        async with closing(stream) as pieces:
            async for data in pieces:
                if not is_begun:
                    await begin()
                    is_begun = True
                await self._local.append(self.key, offset, data)
                offset += len(data)
                self._failures = 0
                self._is_stuck = False
                if follow:
                    self._local.keep_up(self.key)
        if not is_begun:  # the log is empty
            await begin()

    async def _unless_changed(self, work: Coroutine[None, None, None]) -> None:
        """Run `work`, which may never finish, until the request changes."""
        working = asyncio.ensure_future(work)
        changed = asyncio.ensure_future(self._changed.wait())
        try:
            await asyncio.wait({working, changed}, return_when=asyncio.FIRST_COMPLETED)
            if working.done():
                await working
        finally:
            working.cancel()
            changed.cancel()
            await asyncio.wait({working, changed})
            if not working.cancelled():
                working.exception()

    async def _close_if(self, wanted: LogInfo) -> bool:
        if not is_same_output(self._local.final_info(self.key), wanted):
            return False
        await self._local.close_log(self.key)
        return True
