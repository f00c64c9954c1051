"""Log store that writes locally and reads from any node; implements the `RunLogs` port."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

from croncord.domain.runs.record import LogInfo, milliseconds
from croncord.errors import CronCordError, FieldError, Invalid, NotFound, StoreError, Unreachable
from croncord.logs.output.blocks import DAMAGED_HINT
from croncord.logs.output.local import LocalLogs
from croncord.logs.output.reading import (
    ChunkDecoder,
    closing,
    framed_prefix_sha256,
    local_frames,
    local_tail_offset,
)
from croncord.logs.output.search import LocalSearch
from croncord.logs.replication.absence import Locator, Query
from croncord.logs.replication.copying import PeerAccess
from croncord.logs.replication.shared_follow import Upstream
from croncord.protocol.frame_mask import FrameMask
from croncord.protocol.peers import Peers
from croncord.protocol.ports import (
    Absence,
    LogChunk,
    LogKey,
    LogSearchRequest,
    LogStatus,
    SearchAnswer,
)
from croncord.text.credentials import Credential

_Frames = Callable[[int], AsyncIterator[bytes]]


class _Source(NamedTuple):
    status: Callable[[], Awaitable[LogStatus | None]]
    frames: _Frames

    async def read(self, offset: int, expected_bytes: int) -> AsyncIterator[bytes]:
        """Yield the copy's frames. Raise NotFound at its end if it is smaller than expected."""
        # The status comes first, because a copy can grow after its stream has ended.
        is_whole = not expected_bytes or _has(await self.status(), expected_bytes)
        async with closing(self.frames(offset)) as pieces:
            async for data in pieces:
                yield data
        if not is_whole:
            raise NotFound("this copy has only the beginning of the log")


def _no_address(_node: str) -> str | None:
    return None


class LogStore:
    """Implements `RunLogs`."""

    def __init__(
        self,
        local: LocalLogs,
        *,
        node: str = "",
        peers: Peers | None = None,
        address_of: Callable[[str], str | None] = _no_address,
    ) -> None:
        """`node` is this node's name; `address_of` resolves the names of other nodes."""
        self.local = local
        self._node = node
        self._peers = peers
        self._address_of = address_of
        self._search = LocalSearch(local)
        self._upstream = None if peers is None else Upstream(peers)

    @classmethod
    async def start(
        cls,
        root: Path,
        *,
        node: str = "",
        peers: Peers | None = None,
        address_of: Callable[[str], str | None] = _no_address,
        disk_bytes: int = 0,
    ) -> "LogStore":
        """Open the store and run crash recovery; see `LocalLogs.open`."""
        local = await LocalLogs.open(root, disk_bytes=disk_bytes)
        return cls(local, node=node, peers=peers, address_of=address_of)

    async def stop(self) -> None:
        await self.local.close()

    async def open(self, key: LogKey, *, started_at: datetime) -> int:
        """Start or continue a log written on this node; return the offset to append at."""
        return await self.local.begin(key, started_ms=milliseconds(started_at), is_own=True)

    async def append(
        self, key: LogKey, offset: int, frames: bytes, *, needs_room: bool = False
    ) -> int:
        """Append frames at `offset`; see `LocalLogs.append`."""
        if not needs_room:
            return await self.local.append(key, offset, frames, drops_as=self._node)
        self.local.require_room()
        return await self.local.append(key, offset, frames)

    async def put(self, key: LogKey, frames: bytes) -> LogInfo:
        self.require_room()
        await self.local.begin(key, is_own=True)
        try:
            await self.local.append(key, 0, frames)
        except StoreError:
            await self.delete([key])
            raise
        return await self.close(key)

    def require_room(self) -> None:
        self.local.require_room()

    async def close(self, key: LogKey) -> LogInfo:
        return await self.local.close_log(key)

    async def reopen_recovered(self, key: LogKey) -> None:
        """Reopen the local copy if it lacks the end frame."""
        status = self.status(key)
        if status is not None and not status.info.complete:
            await self.local.reopen(key)

    def rest(self, key: LogKey) -> None:
        """Mark a log as idle because its writer has disconnected; see `LocalLogs.rest`."""
        self.local.rest(key, lost_writer=True)

    def status(self, key: LogKey) -> LogStatus | None:
        """Return the status of the local copy, if any. `complete` means closed."""
        try:
            return self.local.status(key)
        except Invalid:
            return None

    def statuses(self, keys: Sequence[LogKey]) -> list[LogStatus | None]:
        return self.local.statuses(keys)

    async def search(self, order: LogSearchRequest) -> SearchAnswer:
        """Search the logs stored on this node."""
        return await self._search.search(order)

    async def check(self, key: LogKey) -> LogStatus | None:
        """Verify the local copy and return its status; None if it is missing or corrupted."""
        await self.local.check(key)
        return self.status(key)

    async def fence(self, key: LogKey) -> LogStatus:
        return await self.local.fence(key)

    async def prefix_sha256(self, key: LogKey, size: int) -> str:
        """Return the digest of the local copy's first `size` framed bytes; empty if shorter."""
        return await framed_prefix_sha256(self.local, key, size)

    async def whole(self, keys: Sequence[LogKey]) -> list[bytes | None]:
        """Return the frames of small closed logs; None for large, open or missing ones."""
        return await self.local.whole(keys)

    async def absence(self, key: LogKey, closed: LogInfo, holders: Sequence[str]) -> Absence | None:
        """Return why no holder provides a log that this node lacks; None if one of them does."""
        if self._peers is None:
            return None
        others = [name for name in holders if name != self._node]
        query = Query(others, closed, self.is_deleted(key) if self._node in holders else None)
        found = await Locator(PeerAccess(self._peers, self._address_of)).absences({key: query})
        return found.get(key)

    def is_deleted(self, key: LogKey) -> bool:
        """Check whether this node gave up the log because of disk space or retention."""
        return self.local.is_given_up(key) or self.local.gaps.is_deleted(key)

    def damaged(self, key: LogKey) -> bool:
        """Check whether the local copy is known to be corrupted."""
        try:
            return self.local.is_damaged(key)
        except Invalid:
            return False

    async def delete(self, keys: Sequence[LogKey]) -> None:
        """Delete these logs on this node only."""
        await self.local.delete(keys)

    async def frames(
        self, key: LogKey, *, offset: int = 0, follow: bool = False
    ) -> AsyncIterator[bytes]:
        """Yield the frames of the local copy; see `local_frames`."""
        stream = local_frames(self.local, key, offset=offset, follow=follow)
        async with closing(stream) as pieces:
            async for data in pieces:
                yield data

    async def read(
        self,
        key: LogKey,
        *,
        holders: Sequence[str] = (),
        offset: int = 0,
        stream: Literal["stdout", "stderr"] | None = None,
        follow: bool = False,
        expected_bytes: int = 0,
        masked: tuple[Credential, ...] | None = None,
    ) -> AsyncIterator[LogChunk]:
        """Yield chunks from the local copy or the first holder that responds.

        If a source fails or has fewer than `expected_bytes`, the next one continues at the same
        offset. When no source makes progress, the local copy is the fallback. If that is corrupted,
        its intact parts are yielded with a `system` chunk for each gap, and StoreError is raised at
        the end.

        Raises NotFound if no node has the log or its end, Unreachable if the holders do not respond,
        and Invalid if `offset` is not the end of a chunk.
        """
        if offset < 0:
            raise Invalid([FieldError("offset", "must not be negative")])
        decoder = ChunkDecoder(offset, stream, None if masked is None else FrameMask(masked))
        failure: CronCordError = NotFound(f"no node has the logs of run {key.run_id}")
        has_progressed = True
        while has_progressed:
            before = decoder.offset
            for source in self._sources(key, holders, follow=follow):
                try:
                    async with closing(source.read(decoder.offset, expected_bytes)) as pieces:
                        async for data in pieces:
                            for chunk in decoder.feed(data):
                                yield chunk
                except (NotFound, Unreachable, StoreError) as error:
                    decoder.drop_partial()
                    failure = _more_severe(failure, error)
                else:
                    return
            has_progressed = decoder.offset > before
        async for chunk in self._rest_of_prefix(key, decoder, failure, expected_bytes):
            yield chunk

    async def _rest_of_prefix(
        self, key: LogKey, decoder: ChunkDecoder, failure: CronCordError, expected_bytes: int
    ) -> AsyncIterator[LogChunk]:
        if self.damaged(key):
            async for chunk in self._intact_parts(key, decoder):
                yield chunk
            if isinstance(failure, StoreError):
                raise failure
            raise StoreError(f"the logs of run {key.run_id} are corrupted", hint=DAMAGED_HINT)
        local_copy = self.status(key)
        if local_copy is None:
            raise _cut_short(key, failure) if expected_bytes and decoder.offset else failure
        async with closing(self.frames(key, offset=decoder.offset)) as pieces:
            async for data in pieces:
                for chunk in decoder.feed(data):
                    yield chunk
        if not _has(local_copy, expected_bytes):
            raise _cut_short(key, failure)

    async def _intact_parts(self, key: LogKey, decoder: ChunkDecoder) -> AsyncIterator[LogChunk]:
        """Yield the intact parts of a corrupted log, with a marker for each gap."""
        while True:
            try:
                async with closing(self.frames(key, offset=decoder.offset)) as pieces:
                    async for data in pieces:
                        for chunk in decoder.feed(data):
                            yield chunk
            except (StoreError, NotFound):
                at = decoder.offset
                decoder.drop_partial()
                following = await self.local.sound_from(key, at + 1)
                yield _gap(at, following)
                if following is None:
                    return
                decoder.offset = following
            else:
                return

    def _sources(self, key: LogKey, holders: Sequence[str], *, follow: bool) -> Iterator[_Source]:
        async def local_status() -> LogStatus | None:
            return self.status(key)

        if self._is_current(key) and not self.damaged(key):
            yield _Source(local_status, lambda at: self.frames(key, offset=at, follow=follow))
        for peers, address in self._reachable(holders):
            frames = self._remote(peers, address, key, follow=follow)
            yield _Source(partial(peers.log_status, address, key), frames)

    def _remote(self, peers: Peers, address: str, key: LogKey, *, follow: bool) -> _Frames:
        if follow and self._upstream is not None:
            upstream = self._upstream
            return lambda offset: upstream.follow(address, key, offset)
        return lambda offset: peers.log_stream(address, key, offset=offset, follow=False)

    def _is_current(self, key: LogKey) -> bool:
        try:
            return self.local.is_current(key)
        except Invalid:
            return False

    def _reachable(self, holders: Sequence[str]) -> Iterator[tuple[Peers, str]]:
        for name in holders:
            address = self._address_of(name) if name != self._node else None
            if self._peers is not None and address is not None:
                yield self._peers, address

    async def tail_offset(self, key: LogKey, lines: int, *, holders: Sequence[str] = ()) -> int:
        """Return the framed offset from which at least the last `lines` lines follow, or 0.

        Queries the holders in turn if the local copy is not current. Raises like `read`.
        """
        failure: CronCordError = NotFound(f"no node has the logs of run {key.run_id}")
        if not self._is_current(key) or self.damaged(key):
            for peers, address in self._reachable(holders):
                try:
                    return await peers.log_tail_offset(address, key, lines)
                except (NotFound, Unreachable, StoreError) as error:
                    failure = _more_severe(failure, error)
            if self.status(key) is None:
                raise failure
        return await local_tail_offset(self.local, key, lines)


def _has(copy: LogStatus | None, size: int) -> bool:
    return (0 if copy is None else copy.info.bytes) >= size


def _cut_short(key: LogKey, failure: CronCordError) -> CronCordError:
    """Return the error for a log of which the available copies have only the beginning."""
    if isinstance(failure, Unreachable):
        return Unreachable(
            f"the end of the logs of run {key.run_id} is not available: {failure.message}",
            hint="Start any nodes that are down, and try again.",
        )
    if isinstance(failure, NotFound):
        return NotFound(f"no node has the end of the logs of run {key.run_id}")
    return failure


def _more_severe(failure: CronCordError, error: CronCordError) -> CronCordError:
    """Return the error to report: corruption before unreachable before not found."""
    if isinstance(failure, StoreError) or isinstance(error, NotFound):
        return failure
    return error


def _gap(start: int, end: int | None) -> LogChunk:
    size = "the rest" if end is None else f"about {end - start} bytes"
    message = f"[{size} of the log cannot be read: this part is corrupted on every node that has a copy]\n"
    return LogChunk("system", message.encode(), start, end or start, 0, is_gap=True)
