"""Shares one connection to another node among all local readers that follow a log.

A reader first catches up with its own request, at its own speed, then joins the shared stream. That
stream never waits and buffers only its newest data. A reader that falls behind the buffer is
disconnected, and can reconnect to catch up.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from typing import Final

from croncord.errors import CronCordError, Unreachable
from croncord.logs.output.reading import closing
from croncord.protocol.peers import Peers
from croncord.protocol.ports import LogKey

KEPT_BYTES: Final = 1024 * 1024
"""Buffer size per followed log, and thus how far a reader may lag."""
_CATCH_UPS: Final = 5

_Place = tuple[str, LogKey]


class Upstream:
    """The shared streams of remote logs that readers on this node follow."""

    def __init__(self, peers: Peers) -> None:
        self._peers = peers
        self._shared: dict[_Place, _Shared] = {}

    async def follow(self, address: str, key: LogKey, offset: int) -> AsyncIterator[bytes]:
        """Yield the frames of a node's copy from `offset` until it is closed.

        Raises NotFound or Unreachable, the latter also if the reader is too slow.
        """
        for _ in range(_CATCH_UPS):
            shared = self._running(address, key)
            if shared is None or offset < shared.start:
                past = self._peers.log_stream(address, key, offset=offset, follow=False)
                async with closing(past) as pieces:
                    async for data in pieces:
                        offset += len(data)
                        yield data
                shared = self._running(address, key) or self._begin(address, key, offset)
            if offset >= shared.start:
                async with closing(self._listen((address, key), shared, offset)) as pieces:
                    async for data in pieces:
                        yield data
                return
        raise Unreachable(f"the log of run {key.run_id} is growing faster than it can be read")

    def _running(self, address: str, key: LogKey) -> "_Shared | None":
        shared = self._shared.get((address, key))
        return None if shared is None or shared.has_ended else shared

    def _begin(self, address: str, key: LogKey, offset: int) -> "_Shared":
        stream = self._peers.log_stream(address, key, offset=offset, follow=True)
        shared = self._shared[address, key] = _Shared(stream, offset)
        return shared

    async def _listen(self, place: _Place, shared: "_Shared", offset: int) -> AsyncIterator[bytes]:
        shared.readers += 1
        try:
            async for data in shared.read_from(offset):
                yield data
        finally:
            shared.readers -= 1
            if not shared.readers:
                if self._shared.get(place) is shared:
                    del self._shared[place]
                await shared.stop()


class _Shared:
    """A stream that is read once and fanned out to many readers."""

    def __init__(self, stream: AsyncIterator[bytes], offset: int) -> None:
        self.start = self.end = offset
        """The offsets of the buffered data."""
        self.readers = 0
        self.has_ended = False
        self._pieces: deque[bytes] = deque()
        self._failure = "the log stream was interrupted"
        """Why the stream ended; empty if it was read completely."""
        self._changed = asyncio.Event()
        self._pump = asyncio.create_task(self._read(stream))

    async def _read(self, stream: AsyncIterator[bytes]) -> None:
        try:
            async with closing(stream) as pieces:
                async for data in pieces:
                    self._pieces.append(data)
                    self.end += len(data)
                    while self.end - self.start > KEPT_BYTES and len(self._pieces) > 1:
                        self.start += len(self._pieces.popleft())
                    self._announce()
            self._failure = ""
        except CronCordError as error:
            self._failure = error.message  # raised to each reader
        finally:
            self.has_ended = True
            self._announce()

    def _announce(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    async def read_from(self, offset: int) -> AsyncIterator[bytes]:
        """Yield data as it arrives. Raises Unreachable if the stream fails or the reader lags."""
        while True:
            if offset < self.start:
                raise Unreachable("the client is reading the log too slowly")
            data = self._from(offset)
            if data:
                offset += len(data)
                yield data
            elif self.has_ended:
                if self._failure:
                    raise Unreachable(self._failure)
                return
            else:
                await self._changed.wait()

    def _from(self, offset: int) -> bytes:
        """Return the rest of the buffered piece that contains `offset`."""
        end = self.end
        for piece in reversed(self._pieces):
            begin = end - len(piece)
            if begin <= offset < end:
                return piece[offset - begin :]
            end = begin
        return b""

    async def stop(self) -> None:
        self._pump.cancel()
        await asyncio.wait([self._pump])
