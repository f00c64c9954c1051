"""Streaming responses: server-sent events and raw bytes.

A client that reads nothing for 30 seconds is disconnected; it can reconnect and resume. The
caller's permissions are checked again before each chunk and every 15 seconds. Streams end when the
application shuts down.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager
from typing import Any, NamedTuple, TypeVar

import msgspec
from aiohttp import web

from croncord.errors import CronCordError
from croncord.web import auth
from croncord.web.errors import problem_of

PING_SECONDS = 15.0
SLOW_SECONDS = 30.0
_BUFFER_BYTES = 64 * 1024
_PING = b": ping\n\n"
_NO_BUFFERING = {"X-Accel-Buffering": "no"}
"""Disables response buffering in proxies that support this header."""
_log = logging.getLogger(__name__)

T = TypeVar("T")

_STREAMS: web.AppKey[dict[asyncio.Task[Any], int]] = web.AppKey("streams", dict)
"""The tasks that are streaming a response, each with its HTTP status."""


class Event(NamedTuple):
    """A server-sent event. `id` comes back as `Last-Event-ID` when the browser reconnects."""

    data: str
    kind: str = ""
    id: str = ""

    def encode(self) -> bytes:
        """Return the event in wire format."""
        lines = [f"event: {self.kind}"] if self.kind else []
        lines += [f"id: {self.id}"] if self.id else []
        lines += [f"data: {line}" for line in self.data.split("\n")]
        return ("\n".join(lines) + "\n\n").encode()


def _nothing() -> None:
    """Do nothing (the default `check`)."""


async def send_events(
    request: web.Request,
    events: AsyncIterator[Event | bytes],
    *,
    check: Callable[[], None] = _nothing,
) -> web.StreamResponse:
    """Stream server-sent events, with a keep-alive comment every 15 seconds. Bytes are encoded events.

    An error ends the stream with a `problem` event. `check` is an additional permission check that
    raises if the caller may no longer read.
    """
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream; charset=utf-8"})
    response.headers.update(_NO_BUFFERING)
    await response.prepare(request)
    if request.method == "HEAD":
        return response
    with _ended_by_reader(request, response):
        try:
            async with with_pings(events, PING_SECONDS) as source:
                async for event in source:
                    auth.confirm(request)
                    check()
                    data = event.encode() if isinstance(event, Event) else event
                    await _write(response, data or _PING)
        except CronCordError as error:
            problem_json = msgspec.json.encode(problem_of(error)).decode()
            await _write(response, Event(problem_json, "problem").encode())
    return response


async def send_bytes(
    request: web.Request,
    response: web.StreamResponse,
    pieces: AsyncIterator[bytes],
    *,
    check: Callable[[], None] = _nothing,
) -> web.StreamResponse:
    """Stream bytes. On an error, abort the connection so that the client sees the truncation.

    `check` works as in `send_events`.
    """
    response.headers.update(_NO_BUFFERING)
    await response.prepare(request)
    with _ended_by_reader(request, response):
        try:
            async with with_pings(pieces, PING_SECONDS) as source:
                async for piece in source:
                    auth.confirm(request)
                    check()
                    await _write(response, piece or b"")
        except CronCordError as error:
            _log.warning("the response to %s was interrupted: %s", request.path, error.message)
            _abort(request)
    return response


async def in_blocks(pieces: AsyncGenerator[bytes, None]) -> AsyncGenerator[bytes, None]:
    """Join small pieces that are not live, because each write has a high fixed cost."""
    block = bytearray()
    try:
        async with aclosing(pieces):
            async for piece in pieces:
                block += piece
                if len(block) >= _BUFFER_BYTES:
                    yield bytes(block)
                    block.clear()
    except CronCordError:
        if block:  # the client gets all that precedes the error
            yield bytes(block)
        raise
    if block:
        yield bytes(block)


@asynccontextmanager
async def with_pings(
    source: AsyncIterator[T], seconds: float
) -> AsyncIterator[AsyncIterator[T | None]]:
    """Iterate over the source, yielding None whenever it is idle for `seconds`."""
    pending: asyncio.Future[T] | None = None

    async def items() -> AsyncGenerator[T | None, None]:
        nonlocal pending
        while True:
            if pending is None:
                pending = asyncio.ensure_future(anext(source))
            done, _ = await asyncio.wait({pending}, timeout=seconds)
            if not done:
                yield None
                continue
            finished, pending = pending, None
            try:
                item = finished.result()
            except StopAsyncIteration:
                return
            yield item

    upcoming = items()
    try:
        yield upcoming
    finally:
        await upcoming.aclose()
        if pending is not None:
            pending.cancel()
            await asyncio.wait({pending})
        if isinstance(source, AsyncGenerator):
            await source.aclose()


def end_streams_on_shutdown(app: web.Application) -> None:
    """Cancel streaming responses when the application shuts down.

    This covers the streams of all handlers, from the moment they send their headers.
    """
    streams: dict[asyncio.Task[Any], int] = {}
    app[_STREAMS] = streams

    async def note(request: web.Request, response: web.StreamResponse) -> None:
        task = asyncio.current_task()
        if task is not None and not isinstance(response, web.Response) and request.app is app:
            streams[task] = response.status

    async def end(_app: web.Application) -> None:
        for task in streams:
            task.cancel()

    app.on_response_prepare.append(note)
    app.on_shutdown.append(end)


def stream_ended(request: web.Request) -> int | None:
    """Unregister a finished request's stream, because its connection may be reused.

    Returns the HTTP status of the stream, or None if the response was not a stream.
    """
    task = asyncio.current_task()
    return request.app[_STREAMS].pop(task, None) if task is not None else None


@contextmanager
def _ended_by_reader(request: web.Request, response: web.StreamResponse) -> Iterator[None]:
    """Close the connection silently if the client disconnects or stops reading."""
    try:
        yield
    except (ConnectionError, TimeoutError):
        response.force_close()
        _abort(request)
    except BaseException:
        # The headers were sent, so aborting is the only way to signal an incomplete response.
        _abort(request)
        raise


async def _write(response: web.StreamResponse, data: bytes) -> None:
    async with asyncio.timeout(SLOW_SECONDS):
        for start in range(0, len(data), _BUFFER_BYTES):
            await response.write(data[start : start + _BUFFER_BYTES])


def _abort(request: web.Request) -> None:
    if request.transport is not None:
        request.transport.abort()
