"""`/healthz` and `/readyz` without the web application: for workers, and from the first second.

It does not use aiohttp, which workers do not load.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, Literal

from croncord.net.addresses import listen_hosts, split_address
from croncord.text.os_errors import cannot_listen

if TYPE_CHECKING:
    from croncord.tls.node_certificate import NodeTls

REQUEST_SECONDS: Final = 5.0
REQUEST_BYTES_MAX: Final = 8192
CONNECTIONS_MAX: Final = 64


class Probes:
    """The answers to health probes. The node replaces `not_ready` as it starts and stops."""

    def __init__(self) -> None:
        self.not_ready: Callable[[], str] = lambda: "this node is waiting to join the cluster"
        """Returns why the node is not ready; empty if it is."""
        self._connections = 0

    @asynccontextmanager
    async def served_at(
        self, setting: Literal["http", "health_http"], address: str, tls: "NodeTls | None" = None
    ) -> AsyncIterator[None]:
        """Answer probes at the address, if it is not empty. Raises ConfigError."""
        if not address:
            yield
            return
        host, port = split_address(address, setting)
        async with AsyncExitStack() as stack:
            try:
                await self._listen(stack, host, port, tls)
            except OSError as error:
                raise cannot_listen(setting, address, error) from None
            yield

    async def _listen(
        self, stack: AsyncExitStack, host: str, port: int, tls: "NodeTls | None"
    ) -> None:
        if tls is None:
            loop = asyncio.get_running_loop()
            server = await loop.create_server(self._protocol, listen_hosts(host), port)
            stack.callback(server.close)
            return
        from croncord.web.tls_listener import TlsListener  # noqa: PLC0415  # only with TLS

        listener = TlsListener(self._protocol, tls)
        await listener.open(host, port)
        stack.push_async_callback(listener.close)

    def _protocol(self) -> asyncio.StreamReaderProtocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(REQUEST_BYTES_MAX), self._serve)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        # A client that sends no complete request gets no response.
        with closing(writer), suppress(OSError, EOFError, asyncio.LimitOverrunError):
            try:
                if self._connections <= CONNECTIONS_MAX:
                    request = await asyncio.wait_for(_read_head(reader), REQUEST_SECONDS)
                    writer.write(self._response(request))
            finally:
                self._connections -= 1

    def _response(self, request: bytes) -> bytes:
        method, _, rest = request.partition(b" ")
        path = rest.partition(b" ")[0].partition(b"?")[0]
        status, content = self._answer(path)
        body = json.dumps(content).encode()
        kind = "application/problem+json" if "title" in content else "application/json"
        head = (
            f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: {kind}\r\n"
            f"Content-Length: {len(body)}\r\nConnection: close\r\n\r\n"
        )
        return head.encode() + (b"" if method == b"HEAD" else body)

    def _answer(self, path: bytes) -> tuple[HTTPStatus, dict[str, object]]:
        if path == b"/healthz":
            return HTTPStatus.OK, {"status": "ok"}
        reason = self.not_ready()
        status = HTTPStatus.SERVICE_UNAVAILABLE if reason else HTTPStatus.OK
        if path == b"/readyz":
            return status, {"ready": not reason, "reason": reason}
        status = status if reason else HTTPStatus.NOT_FOUND
        detail = reason or "this port serves only /healthz and /readyz"
        return status, {
            "type": "about:blank",
            "title": status.phrase,
            "status": status.value,
            "detail": detail,
        }


async def _read_head(reader: asyncio.StreamReader) -> bytes:
    first = await reader.readexactly(1)
    if not first.isalpha():  # a TLS client, which would otherwise wait for its timeout
        raise EOFError
    return first + await reader.readuntil(b"\r\n\r\n")
