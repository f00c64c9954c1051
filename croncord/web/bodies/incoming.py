"""Receiving one request's body within the body budget and a timeout."""

import asyncio
import io
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from typing import Final

from aiohttp import web
from aiohttp.http import HttpProcessingError

from croncord.clock.pacing import checkpoint
from croncord.errors import Malformed
from croncord.web.app_keys import has_disconnected
from croncord.web.bodies.budget import BodyBudget, NoRoom, Sender, memory_for
from croncord.web.listen import awaiting_body, lasting

SMALL_BYTES: Final = 16 * 1024
"""A body of this size is in the connection's buffer anyway, so it needs no reservation."""
BODY_SECONDS: Final = 60.0
WAIT_SECONDS: Final = 60.0
TAIL_WAIT_SECONDS: Final = 5.0
"""Clients that send pings commonly time out after ten seconds."""
BROKEN: Final = (ConnectionError, HttpProcessingError, web.RequestPayloadError)
"""The errors of a body that is incomplete or wrongly encoded."""


class IncomingBody:
    def __init__(
        self,
        request: web.Request,
        budget: BodyBudget,
        find_sender: Callable[[web.Request], Awaitable[Sender]],
    ) -> None:
        self._request = request
        self._budget = budget
        self._find_sender = find_sender
        self._data = io.BytesIO()
        self._reservation = AsyncExitStack()
        self._timeout: asyncio.Timeout | None = None
        self.reserved_bytes = 0

    @asynccontextmanager
    async def receiving(self, what: str) -> AsyncIterator[None]:
        """Limit the time for the reads in the block. Raises Malformed."""
        if has_disconnected(self._request) and not self._request.content.is_eof():
            raise ConnectionResetError  # aiohttp would raise RuntimeError
        try:
            with awaiting_body(self._request):
                async with asyncio.timeout(BODY_SECONDS) as self._timeout:
                    yield
        except TimeoutError:
            raise Malformed(f"{what} was not received within {BODY_SECONDS:.0f} seconds") from None
        finally:
            self._timeout = None

    @contextmanager
    def untimed(self) -> Iterator[None]:
        """Do not count the block toward the timeout of `receiving`."""
        timeout = self._timeout
        now = asyncio.get_running_loop().time
        if timeout is None or (deadline := timeout.when()) is None:
            yield
            return
        seconds_left = deadline - now()
        timeout.reschedule(None)
        try:
            yield
        finally:
            timeout.reschedule(now() + seconds_left)

    async def reserve(self, at_most: int) -> None:
        """Return when up to `at_most` bytes of the body may be kept in memory. Raises NoRoom.

        A smaller reservation is released before the wait, so keep only `SMALL_BYTES` until then.
        """
        known = self._known_size()
        size = memory_for(at_most if known is None else min(known, at_most))
        if size <= self.reserved_bytes or (known is not None and known <= SMALL_BYTES):
            return
        await self._end_reservation()
        sender = await self._find_sender(self._request)
        with self.untimed():
            async with AsyncExitStack() as held:
                held.enter_context(lasting(self._request))  # the budget limits their number
                await held.enter_async_context(self._budget.hold(sender, size, WAIT_SECONDS))
                self._reservation = held.pop_all()
                self.reserved_bytes = size

    def _known_size(self) -> int | None:
        request = self._request
        if not request.body_exists:
            return 0
        if request.content.is_eof():
            return request.content.total_bytes
        return None if "Content-Encoding" in request.headers else request.content_length

    async def read(self, at_most: int) -> bytes:
        """Return the body, or a start of it that is longer than `at_most`. Raises NoRoom."""
        content = self._request.content
        while self._data.tell() <= at_most:
            if self._data.tell() > SMALL_BYTES:
                await self.reserve(at_most)
            if content.at_eof():
                break
            self._data.write(await content.readany())
        return self._data.getvalue()

    async def read_tail(self, at_most: int) -> tuple[bytes, int]:
        """Return the end of the body, even of a broken one, and the number of bytes before it.

        If the budget has no room, the end has only `SMALL_BYTES`.
        """
        kept = bytearray()
        size = 0
        with suppress(Malformed, NoRoom, *BROKEN):
            async with self.receiving("the body"):
                async for piece in self._request.content.iter_any():
                    if size <= SMALL_BYTES < size + len(piece):
                        try:
                            async with asyncio.timeout(TAIL_WAIT_SECONDS):
                                await self.reserve(at_most)
                        except (NoRoom, TimeoutError):
                            at_most = SMALL_BYTES
                    size += len(piece)
                    kept += piece
                    del kept[:-at_most]
                    await checkpoint()
        return bytes(kept), size - len(kept)

    async def release(self) -> None:
        """Forget the body, and return its memory to the budget."""
        self._data = io.BytesIO()
        await self._end_reservation()

    async def _end_reservation(self) -> None:
        self.reserved_bytes = 0
        await self._reservation.aclose()


BODY: web.RequestKey[IncomingBody] = web.RequestKey("body", IncomingBody)
