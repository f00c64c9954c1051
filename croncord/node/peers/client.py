"""HTTP client for node-to-node calls. The server side is `croncord.web.peer_routes`."""

import secrets
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Final, TypeVar

import aiohttp
import msgspec
from yarl import URL

from croncord.clock import Clock
from croncord.clock.cluster import ClockReading
from croncord.domain.audit.entry import AuditEntry
from croncord.domain.audit.verification import Anchor, ChainReport
from croncord.domain.model import FreezeOrder
from croncord.domain.runs.record import Run, milliseconds
from croncord.errors import (
    Conflict,
    CronCordError,
    NotFound,
    StoreError,
    Unauthenticated,
    Unreachable,
)
from croncord.net.peer_auth import PeerSigner
from croncord.protocol.peer_status import PeerStatus
from croncord.protocol.ports import LogKey, LogSearchRequest, LogStatus, SearchAnswer
from croncord.protocol.vitals import NodeReport, Vitals
from croncord.text.os_errors import os_error_text
from croncord.tls.node_certificate import NodeTls

CONNECT_SECONDS: Final = 3.0
ANSWER_SECONDS: Final = 5.0
"""Read timeout: a call fails if no data arrives for this long."""
VERIFY_SECONDS: Final = 600.0
WORK_SECONDS: Final = 60.0
"""Read timeout for calls that make the other node read from disk."""
IDLE_SECONDS: Final = 20.0
"""Idle time after which a followed log is requested again. A silently dropped connection looks the
same as a script that prints nothing."""
ANSWER_BYTES_MAX: Final = 1024 * 1024
STREAM_BYTES: Final = 64 * 1024

SEARCH_BYTES_MAX: Final = 8 * 1024 * 1024
ROWS_BYTES_MAX: Final = 64 * 1024 * 1024

_Answer = TypeVar("_Answer")

_decode_reading = msgspec.msgpack.Decoder(ClockReading).decode
_decode_reports = msgspec.msgpack.Decoder(tuple[NodeReport, ...]).decode
_decode_status = msgspec.msgpack.Decoder(LogStatus).decode
_decode_flags = msgspec.msgpack.Decoder(list[bool]).decode
_decode_statuses = msgspec.msgpack.Decoder(list[LogStatus | None]).decode
_decode_outputs = msgspec.msgpack.Decoder(list[bytes | None]).decode
_decode_text = msgspec.msgpack.Decoder(str).decode
_decode_found = msgspec.msgpack.Decoder(SearchAnswer).decode
_decode_days = msgspec.msgpack.Decoder(dict[str, tuple[int, int]]).decode
_decode_rows = msgspec.msgpack.Decoder(tuple[Run, ...]).decode
_decode_entries = msgspec.msgpack.Decoder(tuple[list[AuditEntry], str]).decode
_decode_chain_report = msgspec.msgpack.Decoder(ChainReport).decode
_decode_peer_status = msgspec.msgpack.Decoder(PeerStatus).decode
_decode_offset = msgspec.msgpack.Decoder(int).decode


class HttpPeers:
    """Implements `croncord.protocol.ports.Peers`. Must be created on the event loop."""

    def __init__(
        self,
        secret: bytes | None,
        *,
        clock: Clock,
        tls: NodeTls | None = None,
        idle_seconds: float = IDLE_SECONDS,
    ) -> None:
        """Create the client. Without a cluster secret, it cannot call other nodes.

        If `tls` is required, every node is called over TLS regardless of its URL scheme.
        """
        self._signer = PeerSigner(secret) if secret else None
        self._clock = clock
        self._tls = tls
        self._idle_seconds = idle_seconds
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0), auto_decompress=False, trust_env=False
        )

    async def stop(self) -> None:
        await self._session.close()

    async def send_vitals(self, leader_http: str, vitals: Vitals) -> tuple[NodeReport, ...]:
        """Send vitals to the leader and return its reports of all nodes. Raises Unreachable."""
        body = msgspec.msgpack.encode(vitals)
        answer = await self._call("POST", leader_http, "vitals", body=body)
        return _decoded(_decode_reports, answer, leader_http)

    async def status(self, node_http: str) -> PeerStatus:
        """Return a node's status. Raises Unreachable, or NotFound for an older release."""
        answer = await self._call("GET", node_http, "status")
        return _decoded(_decode_peer_status, answer, node_http)

    async def is_ready(self, node_http: str) -> bool:
        """Check, without authentication, that a node is caught up and has a leader.

        Raises Unreachable.
        """
        url = self._secured(URL(node_http)) / "readyz"
        timeout = aiohttp.ClientTimeout(total=ANSWER_SECONDS, connect=CONNECT_SECONDS)
        ssl = self._tls.contexts.caller if self._tls else True
        try:
            async with self._session.get(
                url, timeout=timeout, ssl=ssl, allow_redirects=False
            ) as response:
                return response.status == 200
        except (aiohttp.ClientError, OSError) as error:
            raise Unreachable(f"{node_http} is not responding: {_error_text(error)}") from error

    async def clock(self, node_http: str) -> ClockReading:
        """Read a node's clock. Raises Unreachable, or NotFound for an older release."""
        return _decoded(_decode_reading, await self._call("GET", node_http, "clock"), node_http)

    async def hand_over(self, leader_http: str) -> None:
        """Ask the leader to transfer leadership. Raises Unreachable if the transfer fails."""
        await self._call("POST", leader_http, "hand-over", read_seconds=WORK_SECONDS)

    async def freeze(self, node_http: str, order: FreezeOrder) -> None:
        """Freeze another node. Raises Conflict, Unreachable."""
        await self._call("POST", node_http, "freeze", body=msgspec.msgpack.encode(order))

    async def log_status(self, node_http: str, key: LogKey) -> LogStatus | None:
        """Return the status of a node's copy of a log, or None. Raises Unreachable."""
        return await self._status(node_http, f"{_path(key)}/status", ANSWER_SECONDS)

    async def log_check(self, node_http: str, key: LogKey) -> LogStatus | None:
        """Like `log_status`, but the node first reads the whole log. Raises Unreachable."""
        return await self._status(node_http, f"{_path(key)}/check", WORK_SECONDS)

    async def _status(self, node_http: str, path: str, seconds: float) -> LogStatus | None:
        try:
            answer = await self._call("GET", node_http, path, read_seconds=seconds)
        except NotFound:
            return None
        return _decoded(_decode_status, answer, node_http)

    async def log_fence(self, node_http: str, key: LogKey) -> LogStatus:
        """Fence a log on another node. Raises Conflict, Unreachable, StoreError."""
        path = f"{_path(key)}/fence"
        answer = await self._call("POST", node_http, path, read_seconds=WORK_SECONDS)
        return _decoded(_decode_status, answer, node_http)

    async def log_prefix_sha256(self, node_http: str, key: LogKey, size: int) -> str:
        """Return the digest of the first `size` framed bytes. Raises NotFound, Unreachable."""
        answer = await self._call(
            "GET",
            node_http,
            f"{_path(key)}/prefix",
            query={"size": str(size)},
            read_seconds=WORK_SECONDS,
        )
        return _decoded(_decode_text, answer, node_http)

    async def logs_held(self, node_http: str, keys: Sequence[LogKey]) -> list[LogStatus | None]:
        """Return the status of a node's copies of several logs. Raises Unreachable."""
        body = msgspec.msgpack.encode(keys)
        answer = await self._call("POST", node_http, "logs/held", body=body)
        return _decoded(_decode_statuses, answer, node_http)

    async def logs_deleted(self, node_http: str, keys: Sequence[LogKey]) -> list[bool]:
        """Return which logs a node deleted.

        Raises Unreachable, or NotFound for an older release.
        """
        body = msgspec.msgpack.encode(keys)
        answer = await self._call("POST", node_http, "logs/deleted", body=body)
        return _decoded(_decode_flags, answer, node_http)

    async def logs_whole(self, node_http: str, keys: Sequence[LogKey]) -> list[bytes | None]:
        """Fetch several small logs. Raises Unreachable, or NotFound for an older release."""
        body = msgspec.msgpack.encode(keys)
        answer = await self._call("POST", node_http, "logs/whole", body=body)
        return _decoded(_decode_outputs, answer, node_http)

    async def log_search(self, node_http: str, order: LogSearchRequest) -> SearchAnswer:
        """Search the logs stored on another node. Raises Unreachable."""
        answer = await self._call(
            "POST",
            node_http,
            "search",
            body=msgspec.msgpack.encode(order),
            read_seconds=WORK_SECONDS,
            bytes_max=SEARCH_BYTES_MAX,
        )
        return _decoded(_decode_found, answer, node_http)

    async def ledger_days(self, node_http: str) -> dict[str, tuple[int, int]]:
        """Return a node's count and checksum of run records for each day."""
        answer = await self._call("GET", node_http, "ledger/days", read_seconds=WORK_SECONDS)
        return _decoded(_decode_days, answer, node_http)

    async def ledger_parts(self, node_http: str, day: str) -> dict[str, tuple[int, int]]:
        """Return a day's counts and checksums by ID prefix. Older releases raise NotFound."""
        answer = await self._call(
            "GET", node_http, "ledger/parts", query={"day": day}, read_seconds=WORK_SECONDS
        )
        return _decoded(_decode_days, answer, node_http)

    async def ledger_rows(self, node_http: str, first: str, last: str) -> tuple[Run, ...]:
        """Return one page of run records with `first` <= ID < `last`, oldest first."""
        query = {"first": first, "last": last}
        answer = await self._call(
            "GET", node_http, "ledger/rows", query=query, bytes_max=ROWS_BYTES_MAX
        )
        return _decoded(_decode_rows, answer, node_http)

    async def audit_days(self, node_http: str) -> dict[str, tuple[int, int]]:
        """Return a node's count and checksum of audit entries for each day."""
        answer = await self._call("GET", node_http, "audit/days", read_seconds=WORK_SECONDS)
        return _decoded(_decode_days, answer, node_http)

    async def audit_entries(
        self, node_http: str, day: str, after: str
    ) -> tuple[list[AuditEntry], str]:
        """Return one page of a day's audit entries, oldest first, and the next cursor."""
        answer = await self._call(
            "GET",
            node_http,
            "audit/entries",
            query={"day": day, "after": after},
            bytes_max=ROWS_BYTES_MAX,
        )
        return _decoded(_decode_entries, answer, node_http)

    async def verify_audit(self, node_http: str, anchors: Sequence[Anchor]) -> ChainReport:
        """Have another member verify its audit log. Raises NoLeader, Unreachable."""
        await self._call("GET", node_http, "status")  # fail fast if the member is unresponsive
        body = msgspec.msgpack.encode(anchors)
        answer = await self._call(
            "POST", node_http, "audit/verify", body=body, read_seconds=VERIFY_SECONDS
        )
        return _decoded(_decode_chain_report, answer, node_http)

    async def log_tail_offset(self, node_http: str, key: LogKey, lines: int) -> int:
        """Return the offset at which the last `lines` lines start. Raises NotFound, Unreachable."""
        query = {"lines": str(lines)}
        answer = await self._call("GET", node_http, f"{_path(key)}/tail", query=query)
        return _decoded(_decode_offset, answer, node_http)

    async def log_stream(
        self, node_http: str, key: LogKey, *, offset: int, follow: bool
    ) -> AsyncIterator[bytes]:
        """Yield the framed bytes of another node's copy of a log, starting at `offset`.

        Stops at the end of the copy or, with `follow`, when the copy is finalized. An idle followed
        stream reconnects transparently. Raises NotFound if the node has no copy, and Unreachable if
        it does not respond or the connection breaks.
        """
        read_seconds = self._idle_seconds if follow else ANSWER_SECONDS
        while True:
            query = {"offset": str(offset), "follow": str(int(follow))}
            has_answered = False
            try:
                async with self._request(
                    "GET", node_http, _path(key), query=query, read_seconds=read_seconds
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

    async def _call(
        self,
        method: str,
        node_http: str,
        path: str,
        *,
        body: bytes = b"",
        query: Mapping[str, str] | None = None,
        read_seconds: float = ANSWER_SECONDS,
        bytes_max: int = ANSWER_BYTES_MAX,
    ) -> bytes:
        async with self._request(
            method, node_http, path, body=body, query=query, read_seconds=read_seconds
        ) as response:
            parts: list[bytes] = []
            size = 0
            async for data in response.content.iter_chunked(STREAM_BYTES):
                parts.append(data)
                size += len(data)
                if size > bytes_max:
                    raise Unreachable(
                        f"the response from {node_http} is larger than {bytes_max} bytes"
                    )
        return b"".join(parts)

    @asynccontextmanager
    async def _request(
        self,
        method: str,
        node_http: str,
        path: str,
        *,
        body: bytes = b"",
        query: Mapping[str, str] | None = None,
        read_seconds: float = ANSWER_SECONDS,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        if self._signer is None:
            hint = "Start all nodes with the same --secret-file."
            raise Unreachable("this node has no cluster secret", hint=hint)
        url = (self._secured(URL(node_http)) / f"internal/v1/{path}").with_query(query or {})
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
                headers=headers,
                timeout=timeout,
                ssl=self._tls.contexts.caller if self._tls else True,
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


def _decoded(decode: Callable[[bytes], _Answer], answer: bytes, node_http: str) -> _Answer:
    try:
        return decode(answer)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Unreachable(f"{node_http} sent an invalid response: {error}") from error


def _path(key: LogKey) -> str:
    return f"logs/{key.run_id}/{key.attempt}"
