"""The member's end of a worker connection. See `croncord.protocol.worker` for the protocol.

The worker's end is `croncord.node.worker.member_link`.
"""

import asyncio
import logging
import secrets
import ssl
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final
from urllib.parse import unquote

import msgspec
from aiohttp import ClientPayloadError, web

from croncord.errors import CronCordError, Forbidden, Malformed, Unauthenticated
from croncord.net.peer_auth import NONCE, PeerVerifier
from croncord.protocol.worker import (
    CODE_BYTES,
    KEY_HEADER,
    NONCE_BYTES,
    Answer,
    Attach,
    KeyClaim,
    MemberMessage,
    MessageSigner,
    NumberedRequest,
    OutdatedCopy,
    Report,
    RevocationNotice,
    Revoked,
    failure_of,
    length_of,
)
from croncord.service.cluster.worker_access import Peer
from croncord.service.cluster.worker_keys import InvalidKey
from croncord.service.cluster.worker_sessions import (
    AccessEnded,
    ConnectedWorker,
    WorkerSessions,
)
from croncord.state.commands import COMMAND_BYTES_MAX
from croncord.web.auth import address_of
from croncord.web.listen import lasting

SILENT_SECONDS: Final = 20.0
"""Idle timeout. A live worker sends a message every few seconds."""
ASKED_MAX: Final = 256
"""Limit for concurrent requests from one worker."""

_encode = msgspec.msgpack.Encoder().encode
_decode_asked = msgspec.msgpack.Decoder(NumberedRequest).decode
_log = logging.getLogger(__name__)


class WorkerEndpoint:
    """Authenticates and serves worker connections."""

    def __init__(self, sessions: WorkerSessions) -> None:
        self._sessions = sessions

    async def serve_with_key(self, request: web.Request) -> web.StreamResponse:
        """Serve a worker that uses its own key. Raises Unauthenticated, Malformed, NotReady."""
        parts = request.headers[KEY_HEADER].split(" ")
        if len(parts) != len(KeyClaim._fields):
            raise Malformed(f"invalid {KEY_HEADER} header")
        claim = KeyClaim(*map(unquote, parts))
        address = address_of(request)

        def check(key: bytes) -> None:
            verifier = PeerVerifier(key, f"{request.scheme}://{request.host}")
            try:
                verifier.check_signature(request.method, request.raw_path, request.headers)
            except Unauthenticated:
                raise InvalidKey(claim.name) from None

        try:
            key = await self._sessions.keys.authenticate(claim, check, address)
        except Revoked as error:
            notice = RevocationNotice(
                detail=error.message,
                proof=error.proof,
                may_rejoin=error.may_rejoin,
                is_awaited=error.is_awaited,
            )
            body = msgspec.json.encode(notice)
            return web.Response(status=error.status, body=body, content_type="application/json")
        except InvalidKey as error:
            self._sessions.refused.note(claim.name, claim.disk, address)
            replica = self._sessions.replica
            node = replica.state.nodes.get(claim.name)
            is_copy = (
                node and node.up and node.disk == claim.disk and node.instance != claim.instance
            )
            if is_copy and replica.status().has_quorum:
                raise OutdatedCopy(error.message, hint=error.hint) from None
            raise
        return await self._serve(request, [key.key], key.id, frozenset({claim.name}))

    async def serve_with_secret(
        self, request: web.Request, certified: frozenset[str] | None
    ) -> web.StreamResponse:
        """Serve a worker that signed with the cluster secret.

        `certified` has the names in its client certificate, if it presented one.
        """
        return await self._serve(request, self._sessions.cluster_secrets, "", certified)

    async def _serve(
        self,
        request: web.Request,
        credentials: Sequence[bytes],
        key_id: str,
        names: frozenset[str] | None,
    ) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Content-Type": "application/octet-stream"})
        await response.prepare(request)
        nonce = secrets.token_urlsafe(NONCE_BYTES)[:NONCE_BYTES]
        await response.write(nonce.encode())
        connection = _Connection(request, response, nonce)
        name = "a worker"
        try:
            secret, asked = await connection.first(credentials)
            greeting = asked.question
            if not isinstance(greeting, Attach):
                raise Malformed("a worker must identify itself in its first message")
            name = greeting.name[:128]
            if names is not None and greeting.name not in names:
                credential = "key" if key_id else "client certificate"
                raise Forbidden(f"the {credential} was not issued for {name}")
            peer = Peer(secret, key_id, address_of(request), _certificate_end(request))
            worker = ConnectedWorker(self._sessions, greeting, connection.send, peer)
            await worker.admit()
            await connection.send(Answer(number=asked.number))
            _log.info("worker %s connected", name)
            with lasting(request):
                await connection.serve(worker)
        except (OSError, EOFError, ClientPayloadError) as error:
            _log.info("lost the connection to %s: %s", name, str(error) or "timed out")
        except CronCordError as error:
            _log.warning("closed the connection to %s: %s", name, error.message)
            await connection.reject(error)
        if request.transport is not None:
            request.transport.abort()
        return response


class _Connection:
    """Reads and writes the signed messages of one worker connection."""

    def __init__(self, request: web.Request, response: web.StreamResponse, nonce: str) -> None:
        self._request = request
        self._response = response
        self._nonces = {"worker_nonce": request.headers.get(NONCE, ""), "member_nonce": nonce}
        self._writing = asyncio.Lock()
        self._incoming: MessageSigner
        self._outgoing: MessageSigner | None = None

    async def first(self, credentials: Sequence[bytes]) -> tuple[bytes, NumberedRequest]:
        """Return the credential that signed the first message, and the message.

        The connection uses that credential from then on.
        """
        async with asyncio.timeout(SILENT_SECONDS):
            code, body = await self._read()
        for secret in credentials:
            self._incoming = MessageSigner(secret, **self._nonces, of="worker")
            try:
                self._incoming.check(code, body)
            except Unauthenticated:
                continue
            self._outgoing = MessageSigner(secret, **self._nonces, of="member")
            return secret, _decoded(body)
        raise Unauthenticated("the worker's first message has an invalid signature")

    async def _read(self) -> tuple[bytes, bytes]:
        content = self._request.content
        head = await content.readexactly(4 + CODE_BYTES)
        return head[4:], await content.readexactly(length_of(head[:4], COMMAND_BYTES_MAX))

    async def reject(self, error: CronCordError) -> None:
        """Send the reason for closing, if the worker's first message was authenticated."""
        if self._outgoing is not None:
            with suppress(OSError):
                await self.send(Answer(number=1, failure=failure_of(error)))

    async def send(self, message: MemberMessage) -> None:
        """Send a message. Concurrent sends are serialized."""
        assert self._outgoing is not None, "the first message was read"
        async with self._writing:
            await self._response.write(self._outgoing.wrap(_encode(message)))

    async def serve(self, worker: ConnectedWorker) -> None:
        """Answer requests and send run assignments until either side disconnects."""
        orders = asyncio.create_task(worker.run())
        orders.add_done_callback(self._close)
        watches = asyncio.create_task(worker.send_file_watches())
        watches.add_done_callback(self._close)
        answers: set[asyncio.Task[None]] = set()

        async def reply(asked: NumberedRequest) -> None:
            # In both cases the connection ends, which `_read` notices.
            with suppress(OSError, AccessEnded):
                await self.send(await worker.answer(asked))

        try:
            async with asyncio.timeout(None) as silence:
                while True:
                    _postpone(silence)
                    code, body = await self._read()
                    self._incoming.check(code, body)
                    asked = _decoded(body)
                    if isinstance(asked.question, Report):  # frequent, and waits for nothing
                        await reply(asked)
                        continue
                    if len(answers) >= ASKED_MAX:
                        silence.reschedule(None)
                        await asyncio.wait(answers, return_when=asyncio.FIRST_COMPLETED)
                    task = asyncio.create_task(reply(asked))
                    answers.add(task)
                    task.add_done_callback(answers.discard)
        finally:
            tasks = [orders, watches, *answers]
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            worker.leave()

    def _close(self, orders: asyncio.Task[None]) -> None:
        if orders.cancelled():
            return
        error = orders.exception()
        if error is not None and not isinstance(error, OSError):  # `_serve` logs a disconnection
            _log.error("could not send run assignments to a worker", exc_info=error)
        if self._request.transport is not None:
            self._request.transport.abort()


def _postpone(silence: asyncio.Timeout) -> None:
    """Allow at least `SILENT_SECONDS` more, without a new timer for each message."""
    until = asyncio.get_running_loop().time() + SILENT_SECONDS
    if (silence.when() or 0.0) < until:
        silence.reschedule(until + SILENT_SECONDS / 4)


def _certificate_end(request: web.Request) -> datetime | None:
    connection = request.transport.get_extra_info("ssl_object") if request.transport else None
    certificate = connection.getpeercert() if connection else None
    if not certificate:
        return None
    return datetime.fromtimestamp(ssl.cert_time_to_seconds(certificate["notAfter"]), UTC)


def _decoded(body: bytes) -> NumberedRequest:
    try:
        return _decode_asked(body)
    except (msgspec.MsgspecError, ValueError) as error:
        raise Malformed(f"invalid worker request: {error}") from error
