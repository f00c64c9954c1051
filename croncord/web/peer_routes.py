"""Internal API for other nodes, under `/internal/v1`. The client is `croncord.node.peers.client`.

Every request is signed with the cluster secret; a node without a secret rejects them all. Responses
are msgpack. A worker's own key is valid only for the worker endpoint.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from inspect import isawaitable
from typing import Final

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler

from croncord.clock.cluster import ClusterClock
from croncord.domain.audit.verification import Anchor, ChainReport
from croncord.domain.node_model import FreezeOrder
from croncord.domain.runs.record import milliseconds
from croncord.errors import (
    CronCordError,
    Forbidden,
    Malformed,
    NotFound,
    StoreError,
    Unauthenticated,
)
from croncord.net.peer_auth import PeerVerifier, body_digest
from croncord.protocol.host_requests import HostReply, HostRequest
from croncord.protocol.node_table import MESSAGE_BYTES_MAX, MemberReport, TableChanges, pack, unpack
from croncord.protocol.peer_status import PeerStatus
from croncord.protocol.peers import (
    CLUSTER_HEADER,
    LOG_PATH,
    PREFIX,
    P,
    PeerCall,
    Peers,
    R,
)
from croncord.protocol.ports import (
    AuditPages,
    HistoryPages,
    LogKey,
    LogStatus,
    RunLogs,
)
from croncord.protocol.secret_checks import SecretCheckRequest
from croncord.protocol.shrink import ShrinkRequest, ShrinkStatus
from croncord.protocol.worker import KEY_HEADER
from croncord.protocol.worker import PATH as WORKER_PATH
from croncord.state.delegations.returning import jobs_left_with
from croncord.tls.node_certificate import names_in
from croncord.web.api.body import read_bytes
from croncord.web.app_keys import SERVICES, has_disconnected
from croncord.web.worker_routes import WorkerEndpoint

PATH: Final = "/internal/v1/join"
JOIN_BYTES_MAX: Final = 16 * 1024


def join_route() -> web.RouteDef:
    return web.post(PATH, _join)


def cluster_id_route() -> web.RouteDef:
    """Return the route that lets a host check whether its data belongs to this cluster."""
    return web.get(PATH, _cluster_id, allow_head=False)


async def _cluster_id(request: web.Request) -> web.Response:
    state = request.app[SERVICES].replica.state
    answer: dict[str, object] = {"cluster_id": state.cluster_id}
    if disk := request.query.get("disk"):  # a removed member, which has no credentials
        answer["jobs"] = jobs_left_with(state, disk)
    return web.json_response(answer)


async def _join(request: web.Request) -> web.Response:
    body = await read_bytes(request, at_most=JOIN_BYTES_MAX, what="the join request")
    answer = await request.app[SERVICES].admission.admit(body)
    return web.Response(body=answer, content_type="application/octet-stream")


PAUSE_SECONDS: Final = 5.0
"""Interval for checking that the client of an idle log stream is still connected."""

_OFFSET_MAX = 1 << 48
_log = logging.getLogger(__name__)

VerifyAudit = Callable[[Sequence[Anchor]], Awaitable[ChainReport]]
PeerRoutes = list[web.RouteDef]
"""A name for the daemon to use, because it may not import `aiohttp.web`."""


def peer_routes(
    *,
    verifier: PeerVerifier | None,
    clock: ClusterClock,
    logs: RunLogs,
    sync_table: Callable[[MemberReport], TableChanges],
    hand_over: Callable[[], Awaitable[None]],
    freeze: Callable[[FreezeOrder], Awaitable[None]] | None = None,
    run_history: HistoryPages | None = None,
    audit: AuditPages | None = None,
    verify_audit: VerifyAudit | None = None,
    check_secret: Callable[[SecretCheckRequest], Awaitable[str | None]] | None = None,
    read_hosts: Callable[[HostRequest], Awaitable[list[HostReply]]] | None = None,
    shrink: Callable[[ShrinkRequest], Awaitable[ShrinkStatus]] | None = None,
    sole_copies: Callable[[Sequence[str]], Awaitable[str]] | None = None,
    wants_certificate: bool = False,
    status: Callable[[], PeerStatus] = PeerStatus,
    workers: WorkerEndpoint | None = None,
    check_cluster: Callable[[str], None] = lambda _cluster_id: None,
) -> PeerRoutes:
    """Return the internal routes.

    - `verifier` is None on a node without a cluster secret.
    - `wants_certificate` requires a client certificate from the cluster's CA.
    - `sync_table` stores a member's status report. It raises NoLeader unless this node is the leader.
    - `hand_over` transfers leadership to another node.
    - `freeze` suspends this node for a failover drill.
    - `status` reports the leader as this node knows it.
    - `check_cluster` raises Forbidden for the cluster ID of a node that may get only the status.
    """
    calls = _Calls(verifier, clock, logs, status, workers, wants_certificate, check_cluster)

    def are_deleted(keys: Sequence[LogKey]) -> list[bool]:
        """Also count logs without a run record: nodes do not apply retention at the same moment."""
        return [
            logs.is_deleted(key)
            or (run_history is not None and run_history.get(key.run_id) is None)
            for key in keys
        ]

    routes = [
        web.post(f"/{WORKER_PATH}", calls.worker),
        web.get(f"{PREFIX}/{LOG_PATH}", calls.log, allow_head=False),
        _route(Peers.clock, calls.clock),
        _route(Peers.status, calls.status),
        _route(Peers.sync_table, partial(calls.node_table, sync_table)),
        calls.route(Peers.hand_over, hand_over),
        calls.route(Peers.log_status, calls.log_status),
        calls.route(Peers.log_check, calls.log_check),
        calls.route(Peers.log_tail_offset, logs.tail_offset),
        calls.route(Peers.log_prefix_sha256, logs.prefix_sha256),
        calls.route(Peers.log_fence, logs.fence),
        calls.route(Peers.log_put, logs.put),
        calls.route(Peers.logs_held, logs.statuses),
        calls.route(Peers.logs_deleted, are_deleted),
        calls.route(Peers.logs_whole, logs.whole),
        calls.route(Peers.log_search, logs.search),
    ]
    if freeze is not None:
        routes.append(calls.route(Peers.freeze, freeze))
    if run_history is not None:
        routes.append(calls.route(Peers.run_history_days, run_history.days))
        routes.append(calls.route(Peers.run_history_parts, run_history.parts))
        routes.append(calls.route(Peers.run_history_rows, run_history.rows_from))
        routes.append(calls.route(Peers.totals_index, run_history.totals.index))
        routes.append(calls.route(Peers.totals_page, run_history.totals.page))
    if audit is not None:
        routes.append(calls.route(Peers.audit_days, audit.days))
        routes.append(calls.route(Peers.audit_entries, audit.entries_of))
    if verify_audit is not None:
        routes.append(calls.route(Peers.audit_report, verify_audit))
    if check_secret is not None:
        routes.append(calls.route(Peers.check_secret, check_secret))
    if read_hosts is not None:
        routes.append(calls.route(Peers.read_hosts, read_hosts))
    if shrink is not None:
        routes.append(calls.route(Peers.shrink, shrink))
    if sole_copies is not None:
        routes.append(calls.route(Peers.sole_copies, sole_copies))
    return routes


def _route(call: PeerCall[P, R], handler: Handler) -> web.RouteDef:
    return web.route(call.method, f"{PREFIX}/{call.path}", handler)


@dataclass
class _Calls:
    _verifier: PeerVerifier | None
    _clock: ClusterClock
    _logs: RunLogs
    _status: Callable[[], PeerStatus]
    _workers: WorkerEndpoint | None
    _wants_certificate: bool
    _check_cluster: Callable[[str], None]

    def route(self, call: PeerCall[P, R], serve: Callable[P, Awaitable[R] | R]) -> web.RouteDef:
        """Return a route that authenticates the request and passes its arguments to `serve`."""
        untyped: Callable[..., object] = serve

        async def handle(request: web.Request) -> web.StreamResponse:
            if call.method == "GET":
                self._check_without_body(request)
            body = b""
            if call.method == "POST":
                body = await self._signed_body(request, at_most=call.body_bytes_max)
            result = untyped(*_arguments(call, request, body))
            return _msgpack_response(await result if isawaitable(result) else result)

        return _route(call, handle)

    async def clock(self, request: web.Request) -> web.StreamResponse:
        """Return the time. The caller's clock is not checked, so it can detect its skew."""
        self._check_caller(request).check_signature(
            request.method, request.raw_path, request.headers
        )
        self._check_cluster(request.headers.get(CLUSTER_HEADER, ""))
        return _msgpack_response(self._clock.read())

    async def worker(self, request: web.Request) -> web.StreamResponse:
        """Serve a worker's connection until it closes."""
        if self._workers is None:
            raise NotFound("this node does not accept worker connections")
        if KEY_HEADER in request.headers:
            return await self._workers.serve_with_key(request)
        # The connection has its own challenge, so a replayed request achieves nothing.
        self._check_caller(request).check_signature(
            request.method,
            request.raw_path,
            request.headers,
            called=f"{request.scheme}://{request.host}",
        )
        return await self._workers.serve_with_secret(request, _certified_names(request))

    async def node_table(
        self, sync: Callable[[MemberReport], TableChanges], request: web.Request
    ) -> web.StreamResponse:
        body = await self._signed_body(request, at_most=MESSAGE_BYTES_MAX)
        report = unpack(_decoded(body, bytes, Peers.sync_table.body), MemberReport)
        _check_certified(request, report.vitals.name)
        return _msgpack_response(pack(sync(report)))

    async def status(self, request: web.Request) -> web.StreamResponse:
        """Report the leader, even if the caller's clock is wrong or it uses another URL."""
        self._check_caller(request).check_signature(
            request.method,
            request.raw_path,
            request.headers,
            called=f"{request.scheme}://{request.host}",
        )
        return _msgpack_response(self._status())

    def log_status(self, key: LogKey) -> LogStatus:
        status = self._logs.status(key)
        if status is None:
            raise NotFound(f"this node has no logs for run {key.run_id}")
        return status

    async def log_check(self, key: LogKey) -> LogStatus:
        status = await self._logs.check(key)
        if status is None:
            raise NotFound(f"this node has no intact logs for run {key.run_id}")
        return status

    async def log(self, request: web.Request) -> web.StreamResponse:
        self._check_without_body(request)
        key = _key(request)
        offset = _number(request, "offset")
        if self._logs.damaged(key):
            raise StoreError(f"this node's copy of the logs of run {key.run_id} is corrupted")
        self.log_status(key)  # raises NotFound
        follow = request.query.get("follow") == "1"
        response = web.StreamResponse(headers={"Content-Type": "application/octet-stream"})
        await response.prepare(request)
        try:
            frames = self._logs.frames(key, offset=offset, follow=follow)
            async with aclosing(with_pauses(frames, PAUSE_SECONDS)) as pieces:
                async for data in pieces:
                    if data:
                        await response.write(data)
                    elif has_disconnected(request):
                        break  # otherwise an idle stream never notices the disconnect
        except CronCordError as error:
            # The status line was already sent. Aborting the stream makes the client try another
            # node.
            _log.info("stopped sending the logs of run %s: %s", key.run_id, error)
            if request.transport is not None:
                request.transport.abort()
        return response

    def _check_caller(self, request: web.Request) -> PeerVerifier:
        if self._verifier is None:
            hint = "Start this node with --secret-file to use it in a cluster."
            raise Forbidden("this node does not accept requests from other nodes", hint=hint)
        if self._wants_certificate and _certified_names(request) is None:
            hint = "Start all nodes with --tls-cert, --tls-key and --tls-ca."
            raise Forbidden(
                "the client did not present a certificate issued by this cluster's CA", hint=hint
            )
        return self._verifier

    def _check(self, request: web.Request) -> str:
        now_ms = milliseconds(self._clock.now())
        digest = self._check_caller(request).check(
            request.method, request.raw_path, request.headers, now_ms=now_ms
        )
        self._check_cluster(request.headers.get(CLUSTER_HEADER, ""))
        return digest

    def _check_without_body(self, request: web.Request) -> None:
        if self._check(request) != body_digest(b""):
            raise Malformed("this request must not have a body")

    async def _signed_body(self, request: web.Request, *, at_most: int) -> bytes:
        digest = self._check(request)
        body = await read_bytes(request, at_most=at_most, what="the request body")
        if body_digest(body) != digest:
            raise Unauthenticated("the request body does not match its signature")
        return body


async def with_pauses(stream: AsyncIterator[bytes], seconds: float) -> AsyncGenerator[bytes, None]:
    """Yield the stream's items, and `b""` whenever it is idle for `seconds`."""
    waiting: asyncio.Future[bytes] | None = None
    try:
        while True:
            if waiting is None:
                waiting = asyncio.ensure_future(anext(stream))
            await asyncio.wait({waiting}, timeout=seconds)
            if not waiting.done():
                yield b""
                continue
            ready, waiting = waiting, None
            try:
                data = ready.result()
            except StopAsyncIteration:
                return
            yield data
    finally:
        if waiting is not None:
            waiting.cancel()
            await asyncio.wait({waiting})
        if isinstance(stream, AsyncGenerator):
            await stream.aclose()


def _check_certified(request: web.Request, name: str) -> None:
    proved = _certified_names(request)
    if proved is not None and name not in proved:
        raise Forbidden(f"the client certificate was not issued for {name}")


def _certified_names(request: web.Request) -> frozenset[str] | None:
    """Return the names in the client certificate, or None if there is no certificate."""
    connection = request.transport.get_extra_info("ssl_object") if request.transport else None
    certificate = connection.getpeercert(binary_form=True) if connection else None
    return names_in(certificate) if certificate else None


def _msgpack_response(value: object) -> web.Response:
    body = msgspec.msgpack.encode(value)
    return web.Response(body=body, content_type="application/msgpack")


def _arguments(call: PeerCall[P, R], request: web.Request, body: bytes) -> list[object]:
    kinds, _ = call.types
    key = [_key(request)] if kinds[:1] == (LogKey,) else []
    if call.body:
        return [*key, _decoded(body, kinds[-1], call.body)]
    query = [
        _number(request, name) if kind is int else request.query.get(name, "")
        for name, kind in zip(call.query, kinds[len(key) :], strict=True)
    ]
    return [*key, *query]


def _decoded(body: bytes, kind: type[R], name: str) -> R:
    try:
        return msgspec.msgpack.decode(body, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Malformed(f"invalid {name}: {error}") from error


def _key(request: web.Request) -> LogKey:
    attempt = request.match_info["attempt"]
    if not attempt.isascii() or not attempt.isdigit() or len(attempt) > 5:
        raise NotFound("attempt not found")
    return LogKey(request.match_info["run"], int(attempt))


def _number(request: web.Request, name: str) -> int:
    text = request.query.get(name, "0")
    if not text.isascii() or not text.isdigit() or len(text) > 15 or int(text) > _OFFSET_MAX:
        raise Malformed(f"{name} must be an integer from 0 to {_OFFSET_MAX}")
    return int(text)
