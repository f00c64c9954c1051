"""Sending a request to one node: directly or through a proxy, with or without TLS."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager
from typing import Any, Final

from aiohappyeyeballs import start_connection
from yarl import URL

from croncord import __version__
from croncord.client.connection import Connection
from croncord.client.exchange import (
    Channel,
    Reader,
    Response,
    ResponseLost,
    exchange,
    request_head,
    standard_headers,
)
from croncord.client.wire import Request, target
from croncord.net.proxies import Proxy, ProxyError, proxy_refusal, unreachable_proxy
from croncord.tls.trust import tls_context

CONNECT_SECONDS: Final = 5
TUNNEL_SECONDS: Final = 20
"""Limits all steps before a request is sent, including a proxy's response to CONNECT."""
_NEXT_ADDRESS_SECONDS: Final = 0.25
"""Without this delay, one address that drops packets would hide the other addresses of a name."""
_USER_AGENT: Final = {"User-Agent": f"croncord/{__version__}"}


class NotSent(Exception):
    """The connection failed before the node received anything."""

    def __init__(self, cause: Exception) -> None:
        super().__init__(cause)
        self.cause = cause


@asynccontextmanager
async def send(
    connection: Connection,
    node: URL,
    request: Request,
    *,
    quiet_seconds: float,
    headers: Mapping[str, str] | None = None,
) -> AsyncIterator[Response]:
    """Yield the node's response. Raises NotSent or ResponseLost. Redirects are not followed."""
    url = target(node, request.path, request.query)
    proxy = connection.proxy_for(node)
    forwarder = proxy if url.scheme == "http" else None
    token = connection.token_for(node)
    with ExitStack() as resources:
        body = request.content(resources)
        head = request_head(
            request.method,
            str(url) if forwarder else url.raw_path_qs,
            {
                **standard_headers(request.method, url, body),
                **_USER_AGENT,
                **({"Authorization": f"Bearer {token}"} if token else {}),
                **(forwarder.credentials if forwarder else {}),
                **request.headers(),
                **(headers or {}),
            },
        )
        try:
            async with asyncio.timeout(TUNNEL_SECONDS):
                if proxy:
                    channel = await _connect_through(proxy, url, connection.tls, resources)
                else:
                    channel = await _connect(url, connection.tls, resources)
        except (OSError, ProxyError, ResponseLost) as error:
            raise NotSent(error) from error
        async with exchange(channel, head, body, quiet_seconds) as response:
            if proxy and response.status == 407:
                raise NotSent(ProxyError(proxy_refusal(proxy, url, response.status)))
            yield response


async def _connect_through(
    proxy: Proxy, url: URL, tls: ssl.SSLContext | None, resources: ExitStack
) -> Channel:
    """Connect to the proxy. For HTTPS, also open a tunnel to the node."""
    try:
        channel = await _connect(proxy.url, tls, resources)
    except TimeoutError:
        raise
    except OSError as error:
        raise unreachable_proxy(proxy, url, error) from None
    if url.scheme == "https":
        address = f"{url.host_subcomponent}:{url.port}"
        headers = {"Host": address, **_USER_AGENT, **proxy.credentials}
        head = request_head("CONNECT", address, headers)
        async with exchange(channel, head, None, TUNNEL_SECONDS) as response:
            if response.status != 200:
                raise ProxyError(proxy_refusal(proxy, url, response.status))
        async with asyncio.timeout(CONNECT_SECONDS):
            await channel.writer.start_tls(tls or tls_context(), server_hostname=_tls_name(url))
        resources.callback(_abort, channel.writer.transport)
    return channel


async def _connect(url: URL, tls: ssl.SSLContext | None, resources: ExitStack) -> Channel:
    """Open a connection, which `resources` closes without waiting for the other side."""
    loop = asyncio.get_running_loop()
    context = (tls or tls_context()) if url.scheme == "https" else None
    addresses = await _addresses(url.raw_host or "", url.port)
    reader = Reader()
    async with asyncio.timeout(CONNECT_SECONDS):
        transport, protocol = await loop.create_connection(
            lambda: asyncio.StreamReaderProtocol(reader),
            sock=await start_connection(addresses, happy_eyeballs_delay=_NEXT_ADDRESS_SECONDS),
            ssl=context,
            server_hostname=_tls_name(url) if context else None,
        )
    resources.callback(_abort, transport)
    return Channel(reader, asyncio.StreamWriter(transport, protocol, reader, loop))


async def _addresses(host: str, port: int | None) -> Sequence[Any]:
    """Resolve a name in a thread, to the address families that this host has. An IP needs neither."""
    try:
        return socket.getaddrinfo(host, port, 0, socket.SOCK_STREAM, 0, socket.AI_NUMERICHOST)
    except UnicodeError:
        raise OSError("the host name is not valid") from None
    except socket.gaierror:
        return await asyncio.get_running_loop().getaddrinfo(
            host, port, type=socket.SOCK_STREAM, flags=socket.AI_ADDRCONFIG
        )


def _abort(transport: asyncio.WriteTransport) -> None:
    if not transport.is_closing():  # Python 3.11 cannot abort a closed TLS transport
        transport.abort()


def _tls_name(url: URL) -> str:
    return (url.raw_host or "").rstrip(".")
