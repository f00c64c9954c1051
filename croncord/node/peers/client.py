"""HTTP client for node-to-node calls. The server side is `croncord.web.peer_routes`."""

import secrets
import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Final

import aiohttp
import msgspec
from yarl import URL

from croncord.clock import Clock
from croncord.domain.runs.record import milliseconds
from croncord.errors import (
    Conflict,
    CronCordError,
    NotFound,
    StoreError,
    Unauthenticated,
    Unreachable,
)
from croncord.net.addresses import DNS_CACHE_SECONDS
from croncord.net.peer_auth import PeerSigner
from croncord.protocol.peers import CLUSTER_HEADER, LOG_PATH, READ_SECONDS, PeerCall, Peers, R
from croncord.protocol.ports import LogKey
from croncord.text.os_errors import os_error_text
from croncord.tls.node_certificate import NodeTls
from croncord.tls.trust import tls_context

CONNECT_SECONDS: Final = 3.0
IDLE_SECONDS: Final = 20.0
"""Idle time after which a followed log is requested again. A silently dropped connection looks the
same as a script that prints nothing."""
STREAM_BYTES: Final = 64 * 1024


class HttpPeers(Peers):
    """The peer client. Must be created on the event loop."""

    def __init__(
        self,
        secret: bytes | None,
        *,
        clock: Clock,
        tls: NodeTls | None = None,
        idle_seconds: float = IDLE_SECONDS,
        cluster_id: Callable[[], str] = str,
    ) -> None:
        """Create the client. Without a cluster secret, it cannot call other nodes.

        If `tls` is required, every node is called over TLS regardless of its URL scheme.
        """
        self._signer = PeerSigner(secret) if secret else None
        self._clock = clock
        self._tls = tls
        self._cluster_id = cluster_id
        self._idle_seconds = idle_seconds
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0, ttl_dns_cache=DNS_CACHE_SECONDS),
            auto_decompress=False,
            trust_env=False,
        )

    async def stop(self) -> None:
        await self._session.close()

    async def is_ready(self, node_http: str) -> bool:
        url = self._secured(URL(node_http)) / "readyz"
        timeout = aiohttp.ClientTimeout(total=READ_SECONDS, connect=CONNECT_SECONDS)
        try:
            async with self._session.get(
                url, timeout=timeout, ssl=self._context_for(url), allow_redirects=False
            ) as response:
                return response.status == 200
        except (aiohttp.ClientError, OSError) as error:
            raise Unreachable(f"{node_http} is not responding: {_error_text(error)}") from error

    async def log_stream(
        self, node_http: str, key: LogKey, *, offset: int, follow: bool
    ) -> AsyncIterator[bytes]:
        """Yield the log's bytes. An idle followed stream reconnects transparently."""
        read_seconds = self._idle_seconds if follow else READ_SECONDS
        while True:
            query = {"offset": str(offset), "follow": str(int(follow))}
            has_answered = False
            try:
                async with self._request(
                    "GET",
                    node_http,
                    _log_path(LOG_PATH, key),
                    query=query,
                    read_seconds=read_seconds,
                ) as response:
                    has_answered = True
                    async for data in response.content.iter_chunked(STREAM_BYTES):
                        offset += len(data)
                        yield data
            except _ReadTimeoutError:
                if not (follow and has_answered):
                    raise
            else:
                return

    async def call(self, call: PeerCall[..., R], node_http: str, *arguments: object) -> R | None:
        path = call.path
        if arguments and isinstance(key := arguments[0], LogKey):
            path, arguments = _log_path(path, key), arguments[1:]
        body = msgspec.msgpack.encode(arguments[0]) if call.body else b""
        query = dict(zip(call.query, map(str, arguments), strict=False))
        received = bytearray()
        try:
            async with self._request(
                call.method, node_http, path, body=body, query=query, read_seconds=call.read_seconds
            ) as response:
                async for data in response.content.iter_chunked(STREAM_BYTES):
                    received += data
                    if len(received) > call.response_bytes_max:
                        raise Unreachable(
                            f"the response from {node_http} is larger than {call.response_bytes_max} bytes"
                        )
        except NotFound:
            if call.is_none_if_missing:
                return None
            raise
        try:
            return msgspec.msgpack.decode(received, type=call.types[1])
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise Unreachable(f"{node_http} sent an invalid response: {error}") from error

    @asynccontextmanager
    async def _request(
        self,
        method: str,
        node_http: str,
        path: str,
        *,
        body: bytes = b"",
        query: Mapping[str, str],
        read_seconds: float,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        if self._signer is None:
            hint = "Start all nodes with the same --secret-file."
            raise Unreachable("this node has no cluster secret", hint=hint)
        url = (self._secured(URL(node_http)) / f"internal/v1/{path}").with_query(query)
        headers = self._signer.headers(
            method,
            node_http,
            url.raw_path_qs,
            body=body,
            now_ms=milliseconds(self._clock.now()),
            nonce=secrets.token_urlsafe(16),
        )
        timeout = aiohttp.ClientTimeout(
            total=None,
            connect=CONNECT_SECONDS,
            sock_connect=CONNECT_SECONDS,
            sock_read=read_seconds,
        )
        try:
            async with self._session.request(
                method,
                url,
                data=body or None,
                headers={**headers, CLUSTER_HEADER: self._cluster_id()},
                timeout=timeout,
                ssl=self._context_for(url),
                allow_redirects=False,
            ) as response:
                if response.status != 200:
                    raise await _response_error(response, node_http)
                yield response
        except aiohttp.SocketTimeoutError as error:
            raise _ReadTimeoutError(f"{node_http} sent no data for {read_seconds:g} s") from error
        except (aiohttp.ClientError, OSError) as error:
            # A connect timeout raises TimeoutError, which is an OSError.
            raise Unreachable(f"{node_http} is not responding: {_error_text(error)}") from error

    def _context_for(self, url: URL) -> ssl.SSLContext | bool:
        """Without a certificate, trust the system's CAs. They are loaded only for an https URL."""
        if self._tls is not None:
            return self._tls.contexts.caller
        return tls_context() if url.scheme == "https" else True

    def _secured(self, url: URL) -> URL:
        if self._tls is None or not self._tls.required or url.scheme == "https":
            return url
        return url.with_scheme("https").with_port(url.port)


class RefusedCall(Unreachable):
    """The node rejected authentication because of a different cluster secret or clock skew."""

    def __init__(self, node_http: str, reason: str) -> None:
        super().__init__(
            f"{node_http} rejected the request with HTTP status {Unauthenticated.status}: {reason}"
        )
        self.reason = reason


class _ReadTimeoutError(Unreachable):
    """No data arrived within the read timeout."""


def _error_text(error: Exception) -> str:
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return f"its TLS certificate is invalid: {error.certificate_error}"
    return os_error_text(error)


async def _response_error(response: aiohttp.ClientResponse, node_http: str) -> CronCordError:
    detail = (await response.content.read(1000)).decode(errors="replace")
    if response.status == 404:
        return NotFound(f"{node_http} does not have the requested data")
    if response.status == Unauthenticated.status:
        return RefusedCall(node_http, _detail(detail))
    if response.status == Conflict.status:
        return Conflict(f"{node_http}: {detail}")
    if response.status == StoreError.status:
        return StoreError(
            f"{node_http} cannot read the requested data: {detail}",
            hint="Check the daemon log of that node.",
        )
    return Unreachable(
        f"{node_http} rejected the request with HTTP status {response.status}: {detail}"
    )


class _Problem(msgspec.Struct):
    detail: str = ""


def _detail(body: str) -> str:
    """Return the `detail` field of a problem response, or the whole body."""
    try:
        return msgspec.json.decode(body, type=_Problem).detail or body
    except msgspec.MsgspecError:
        return body


def _log_path(template: str, key: LogKey) -> str:
    return template.format(run=key.run_id, attempt=key.attempt)
