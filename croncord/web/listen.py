"""The HTTP listener and its connection limit."""

import asyncio
import errno
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final

from aiohttp import StreamReader, web
from aiohttp.web_protocol import RequestHandler

from croncord.net.addresses import listen_hosts
from croncord.text.os_errors import cannot_listen
from croncord.tls.node_certificate import NodeTls
from croncord.web.app_keys import SITE
from croncord.web.bodies.budget import NoRoom
from croncord.web.read_buffers import READ_BYTES, SmallReads, shrink_tls_buffers
from croncord.web.request_origin import install_proxy_handling
from croncord.web.tls_listener import BACKLOG, TlsListener

CONNECTIONS_MAX: Final = 512
"""Connection limit. Half of the default file descriptor limit, because scripts, files and other
nodes need descriptors too."""
IDLE_SECONDS: Final = 60.0
"""Timeout for receiving complete request headers, also for the first request."""

_lasting: set[RequestHandler] = set()
_awaited_bodies: dict[RequestHandler, StreamReader] = {}


@contextmanager
def lasting(request: web.Request) -> Iterator[None]:
    """Exempt the request's connection from the connection limit and from eviction."""
    connection = request.protocol
    _lasting.add(connection)
    try:
        yield
    finally:
        _lasting.discard(connection)


@contextmanager
def awaiting_body(request: web.Request) -> Iterator[None]:
    """Make reads of the body raise NoRoom on eviction, after which aiohttp ignores new data."""
    _awaited_bodies[request.protocol] = request.content
    try:
        yield
    finally:
        del _awaited_bodies[request.protocol]


class ConnectionLimiter:
    """Protocol factory that closes the oldest connection when the limit is reached.

    An idle connection is closed immediately, and a busy one after its response.
    """

    def __init__(self, server: web.Server, *, at_most: int = CONNECTIONS_MAX) -> None:
        self._server = server
        self._at_most = at_most
        self._closing: dict[RequestHandler, asyncio.Task[None]] = {}
        self._buffer = memoryview(bytearray(READ_BYTES))

    def __call__(self) -> SmallReads:
        held = [
            it for it in self._server.connections if it not in _lasting and it not in self._closing
        ]
        if len(held) >= self._at_most:
            self._evict(held[0])
        return SmallReads(self._server(), self._buffer)

    def _evict(self, connection: RequestHandler) -> None:
        connection.close()
        shutdown_task = asyncio.ensure_future(connection.shutdown(timeout=None))
        self._closing[connection] = shutdown_task
        shutdown_task.add_done_callback(lambda _: self._closing.pop(connection, None))
        body = _awaited_bodies.get(connection)
        if body is not None and not body.is_eof():
            body.set_exception(
                NoRoom(f"this node has reached its limit of {self._at_most} connections")
            )


CLOSE_SECONDS: Final = 2.0
"""Grace period for in-flight requests at shutdown."""


async def listen(
    app: web.Application,
    host: str,
    port: int,
    tls: NodeTls | None = None,
    *,
    connections_max: int = CONNECTIONS_MAX,
    idle_seconds: float = IDLE_SECONDS,
) -> Callable[[], Awaitable[None]]:
    """Start serving the application and return a function that stops it.

    At most `connections_max` connections stay open. A connection that does not send complete request
    headers within `idle_seconds` is closed. Raises ConfigError.
    """
    runner = web.AppRunner(
        app,
        access_log=None,
        shutdown_timeout=CLOSE_SECONDS,
        keepalive_timeout=idle_seconds,
        read_bufsize=READ_BYTES // 2,  # aiohttp buffers twice this size
    )
    await runner.setup()
    assert runner.server is not None, "it was set up"
    if SITE in app:
        install_proxy_handling(runner.server, app)
    limiter = ConnectionLimiter(runner.server, at_most=connections_max)
    try:
        close = await _open(limiter, host, port, tls)
    except OSError as error:
        await runner.cleanup()
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        raise cannot_listen("http", address, error) from None

    async def stop() -> None:
        await close()
        await runner.cleanup()

    return stop


async def _open(
    limiter: ConnectionLimiter, host: str, port: int, tls: NodeTls | None
) -> Callable[[], Awaitable[None]]:
    """Start accepting connections and return a function that stops it. Raises OSError."""
    if tls is not None:
        shrink_tls_buffers()
        tls_listener = TlsListener(limiter, tls)
        await tls_listener.open(host, port)
        return tls_listener.close
    loop = asyncio.get_running_loop()
    listener = await loop.create_server(limiter, listen_hosts(host), port, backlog=BACKLOG)
    if not listener.sockets:  # older asyncio ignores an address family that the host lacks
        raise OSError(errno.EAFNOSUPPORT, os.strerror(errno.EAFNOSUPPORT))

    async def close() -> None:
        listener.close()

    return close
