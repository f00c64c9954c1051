"""TLS listener that detects the protocol of each connection before serving it.

No TLS or HTTP state is allocated until the first bytes arrive, and a handshake that times out is
closed. A plain HTTP client gets an error that asks for HTTPS, unless TLS is optional.
"""

import asyncio
import contextlib
import itertools
import logging
import socket
from collections.abc import Callable
from typing import Final, Literal

from croncord.net.addresses import listen_hosts
from croncord.tls.caller import NODE_PROTOCOL
from croncord.tls.node_certificate import NodeTls

HANDSHAKE_SECONDS: Final = 5.0
"""A connection on the HTTP port is closed if its TLS handshake takes longer."""
HANDSHAKES_MAX: Final = 256
"""Limit for pending handshakes. Beyond it, the oldest is closed."""
_SHUTDOWN_SECONDS: Final = 1.0
_POLL_SECONDS: Final = 0.02
_ACCEPT_RETRY_SECONDS: Final = 0.2
BACKLOG: Final = 128
"""When all workers reconnect at once, a longer queue fills with connections that have timed out."""
ACCEPTS_AT_ONCE: Final = 16
"""Per iteration of the event loop, which is long on a member with many workers."""
_REJECTION_BODY: Final = (
    b'{"type":"about:blank","title":"This port speaks HTTPS","status":400,'
    b'"detail":"the request used plain HTTP, but this port speaks HTTPS only",'
    b'"hint":"Use https:// instead of http://. Your request was sent unencrypted."}'
)
_REJECTION: Final = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: application/problem+json\r\n"
    b"Content-Length: %d\r\nConnection: close\r\n\r\n%b" % (len(_REJECTION_BODY), _REJECTION_BODY)
)

_log = logging.getLogger(__name__)
ConnectionKind = Literal["node", "tls", "plain"]

HELLO_BYTES_MAX: Final = 8 * 1024
"""A ClientHello has about 500 bytes, or 2,000 with post-quantum keys."""
_HANDSHAKE: Final = 0x16
_HEADER_BYTES: Final = 5
_MARK: Final = bytes([len(NODE_PROTOCOL)]) + NODE_PROTOCOL.encode()
"""The protocol name as encoded in the ALPN list (RFC 7301)."""


class TlsListener:
    """Accepts connections for an application until it is closed."""

    def __init__(self, protocol_factory: Callable[[], asyncio.BaseProtocol], tls: NodeTls) -> None:
        self._protocol_factory = protocol_factory
        self._tls = tls
        self._listeners: list[socket.socket] = []
        self._accepting: set[asyncio.Task[None]] = set()
        self._handshakes: dict[asyncio.Task[None], None] = {}
        """Pending handshakes, oldest first."""

    async def open(self, host: str, port: int) -> None:
        """Listen on every address of the host. Raises OSError."""
        loop = asyncio.get_running_loop()
        found = [
            entry
            for each in listen_hosts(host)
            for entry in await loop.getaddrinfo(each, port, type=socket.SOCK_STREAM)
        ]
        try:
            for family, *_, address in dict.fromkeys(found):
                self._listeners.append(
                    socket.create_server(address, family=family, backlog=BACKLOG)
                )
        except OSError:
            await self.close()
            raise
        for listener in self._listeners:
            listener.setblocking(False)
            self._accepting.add(asyncio.create_task(self._accept(listener)))

    async def close(self) -> None:
        """Stop listening. Established connections stay open."""
        ending = {*self._accepting, *self._handshakes}
        for task in ending:
            task.cancel()
        if ending:
            await asyncio.wait(ending)
        for listener in self._listeners:
            listener.close()

    async def _accept(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        for number in itertools.count(1):
            try:
                sock, _address = await loop.sock_accept(listener)
            except OSError:
                # Out of file descriptors, or the client disconnected. Avoid a busy loop.
                await asyncio.sleep(_ACCEPT_RETRY_SECONDS)
                continue
            if len(self._handshakes) >= HANDSHAKES_MAX:
                oldest = next(iter(self._handshakes))
                del self._handshakes[oldest]
                oldest.cancel()
            task = asyncio.create_task(self._handshake(sock))
            self._handshakes[task] = None
            task.add_done_callback(lambda done: self._handshakes.pop(done, None))
            if number % ACCEPTS_AT_ONCE == 0 or len(self._handshakes) >= HANDSHAKES_MAX // 2:
                await asyncio.sleep(0)  # sock_accept does not yield if a connection is waiting

    async def _handshake(self, sock: socket.socket) -> None:
        handed_over = False
        try:
            async with asyncio.timeout(HANDSHAKE_SECONDS):
                kind = await _first_bytes(sock)
                if kind == "plain" and self._tls.required:
                    await _reject(sock)
                elif kind is not None:
                    handed_over = True
                    await self._serve(sock, kind)
        except OSError as error:  # includes TimeoutError and TLS errors
            _log.debug("could not establish a connection: %s", error)
        finally:
            if not handed_over:
                sock.close()

    async def _serve(self, sock: socket.socket, kind: ConnectionKind) -> None:
        loop = asyncio.get_running_loop()
        contexts = self._tls.contexts
        if kind == "plain":
            await loop.connect_accepted_socket(self._protocol_factory, sock)
            return
        await loop.connect_accepted_socket(
            self._protocol_factory,
            sock,
            ssl=contexts.nodes if kind == "node" else contexts.web,
            ssl_handshake_timeout=HANDSHAKE_SECONDS,
            ssl_shutdown_timeout=_SHUTDOWN_SECONDS,
        )


async def _first_bytes(sock: socket.socket) -> ConnectionKind | None:
    """Peek at the first bytes and classify them. Return None if the client disconnected."""
    sock.setblocking(False)
    while True:
        await _readable(sock)
        try:
            data = sock.recv(HELLO_BYTES_MAX, socket.MSG_PEEK)
        except BlockingIOError:
            continue
        if not data:
            return None
        kind = sniff_protocol(data)
        if kind is not None:
            return kind
        await asyncio.sleep(_POLL_SECONDS)  # peeking leaves the socket readable


async def _readable(sock: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    is_readable = asyncio.Event()
    loop.add_reader(sock, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(sock)


async def _reject(sock: socket.socket) -> None:
    """Ask a plain HTTP client to use HTTPS, and give it time to read the response."""
    loop = asyncio.get_running_loop()
    if not sock.recv(1, socket.MSG_PEEK).isalpha():
        return  # not HTTP
    await loop.sock_sendall(sock, _REJECTION)
    sock.shutdown(socket.SHUT_WR)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_SHUTDOWN_SECONDS):
            # Closing with unread bytes would reset the connection and lose the response.
            while await loop.sock_recv(sock, HELLO_BYTES_MAX):
                pass


def sniff_protocol(first_bytes: bytes) -> ConnectionKind | None:
    """Classify a connection by its first bytes, or return None if more are needed.

    The protocol name may be anywhere in the ClientHello. A false match is harmless: it only causes
    that client to be asked for a certificate.
    """
    if not first_bytes:
        return None
    if first_bytes[0] != _HANDSHAKE:
        return "plain"
    if len(first_bytes) < _HEADER_BYTES:
        return None
    end = min(_HEADER_BYTES + int.from_bytes(first_bytes[3:5]), HELLO_BYTES_MAX)
    if _MARK in first_bytes[:end]:
        return "node"
    return "tls" if len(first_bytes) >= end else None
