"""A worker's connection to a member: one long-lived, bidirectional HTTP request.

See `croncord.protocol.worker`; the other end is `croncord.web.worker_routes`. It uses plain asyncio
streams, which saves each worker the 10 MiB that an HTTP library needs.
"""

import asyncio
import hmac
import ipaddress
import itertools
import secrets
import ssl
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar
from urllib.parse import quote, urlsplit

import msgspec

from croncord.errors import CronCordError, OutcomeUnknown, Unauthenticated, Unreachable
from croncord.net.peer_auth import PeerSigner
from croncord.protocol.worker import (
    CODE_BYTES,
    KEY_HEADER,
    NONCE_BYTES,
    PATH,
    Answer,
    Attach,
    KeyClaim,
    MemberMessage,
    MessageSigner,
    NumberedRequest,
    OutdatedCopy,
    RevocationNotice,
    Revoked,
    WorkerRequest,
    error_of,
    length_of,
    revocation_of,
)
from croncord.text.os_errors import os_error_text
from croncord.tls import EXPIRED_CODE, EXPIRED_HINT, UNTRUSTED_CODES

CONNECT_SECONDS: Final = 5.0
ANSWER_SECONDS: Final = 20.0
"""Response timeout, after which the connection is closed."""
_PORTS: Final = {"http": 80, "https": 443}
_REFUSAL_BYTES: Final = 2000

_encode = msgspec.msgpack.Encoder().encode
_decode_message = msgspec.msgpack.Decoder(MemberMessage).decode

T = TypeVar("T")


class MemberLink:
    """An open connection, created by `connect`."""

    def __init__(
        self,
        url: str,
        reader: "_Chunks",
        writer: asyncio.StreamWriter,
        *,
        incoming: MessageSigner,
        outgoing: MessageSigner,
        on_message: Callable[[MemberMessage], None],
    ) -> None:
        self.url = url
        self._reader = reader
        self._writer = writer
        self._incoming = incoming
        self._outgoing = outgoing
        self._numbers = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[Answer]] = {}
        self._is_given_up = False
        self._listening = asyncio.create_task(self._listen(on_message))

    async def ask(
        self, question: WorkerRequest, kind: type[T], *, seconds: float = ANSWER_SECONDS
    ) -> T:
        """Send a request and return the response.

        Raises the member's error, Unreachable or OutcomeUnknown. A timeout closes the connection,
        and the request may still take effect.
        """
        if self.is_closed:
            raise Unreachable(f"not connected to {self.url}")
        number = next(self._numbers)
        waiting = self._waiting[number] = asyncio.get_running_loop().create_future()
        body = self._outgoing.wrap(_encode(NumberedRequest(number, question)))  # type: ignore[arg-type]
        try:
            async with asyncio.timeout(seconds):
                self._writer.write(b"%x\r\n%b\r\n" % (len(body), body))
                await self._writer.drain()
                answer = await waiting
        except OSError as error:  # includes TimeoutError
            self._is_given_up = True
            self._listening.cancel()
            raise OutcomeUnknown(f"{self.url} is not responding: {os_error_text(error)}") from error
        finally:
            self._waiting.pop(number, None)
            waiting.cancel()  # if sending has failed too, asyncio would log its unread error
        if answer.failure is not None:
            raise error_of(answer.failure)
        return msgspec.msgpack.decode(answer.value, type=kind)

    def in_background(self, work: Coroutine[Any, Any, None]) -> None:
        """Run `work` until the connection ends."""
        task = asyncio.create_task(work)

        def cancel(_: object) -> None:
            task.cancel()

        self._listening.add_done_callback(cancel)
        task.add_done_callback(lambda _: self._listening.remove_done_callback(cancel))

    @property
    def is_closed(self) -> bool:
        return self._is_given_up or self._listening.done()

    async def closed_within(self, seconds: float) -> None:
        """Wait until the connection ends, for at most `seconds`."""
        await asyncio.wait([self._listening], timeout=max(0.0, seconds))

    async def close(self) -> None:
        self._listening.cancel()
        await asyncio.wait([self._listening])

    async def _listen(self, on_message: Callable[[MemberMessage], None]) -> None:
        reason = "the connection was closed"
        try:
            while True:
                length = length_of(await self._reader.read(4))
                code = await self._reader.read(CODE_BYTES)
                body = await self._reader.read(length)
                self._incoming.check(code, body)
                received = _decode_message(body)
                if not isinstance(received, Answer):
                    on_message(received)
                elif (waiting := self._waiting.get(received.number)) and not waiting.done():
                    waiting.set_result(received)
        except (OSError, EOFError) as error:
            reason = os_error_text(error) if isinstance(error, OSError) else reason
        except (Unauthenticated, msgspec.MsgspecError, ValueError, CronCordError) as error:
            reason = str(error)
        finally:
            self._writer.close()
            for waiting in self._waiting.values():
                if not waiting.done():
                    waiting.set_exception(OutcomeUnknown(f"{self.url} did not respond: {reason}"))


class Route(NamedTuple):
    """A member's URL and TLS settings."""

    url: str
    tls: ssl.SSLContext | None = None
    member_hosts: Sequence[str] = ()
    """If the URL is that of a port forwarder, the certificate is for one of these hosts."""


async def connect(
    route: Route,
    greeting: Attach,
    *,
    secret: bytes,
    claim: KeyClaim | None,
    now_ms: int,
    on_message: Callable[[MemberMessage], None],
) -> MemberLink:
    """Connect to a member and authenticate. `on_message` receives unsolicited messages.

    `secret` is the worker key that `claim` names, or else the cluster secret. Raises CronCordError:
    Unreachable, Revoked, or the error with which the member rejects the worker.
    """
    url = route.url
    nonce = secrets.token_urlsafe(16)
    headers = PeerSigner(secret).headers(
        "POST", url, f"/{PATH}", body=b"", now_ms=now_ms, nonce=nonce
    )
    if claim is not None:
        headers[KEY_HEADER] = " ".join(map(quote, claim))
    try:
        async with asyncio.timeout(CONNECT_SECONDS):
            reader, writer = await _open(route)
            try:
                writer.write(_request_head(url, headers))
                chunks = await _answer(url, reader, greeting.name, secret)
                member_nonce = (await chunks.read(NONCE_BYTES)).decode("ascii")
            except BaseException:
                writer.close()
                raise
    except (OSError, EOFError, ValueError, asyncio.LimitOverrunError) as error:
        code = getattr(error, "verify_code", None)
        if code == EXPIRED_CODE:
            message = f"the certificate of {url} or this worker's CA certificate has expired"
            raise Unreachable(message, hint=EXPIRED_HINT) from error
        if code in UNTRUSTED_CODES:
            raise Unreachable(
                f"{url} belongs to another cluster or uses another CA: {os_error_text(error)}",
                hint="To join that cluster, run `croncord join --replace-data` with a new join token. "
                "If only the CA has changed, update the tls_ca file, or else DATA_DIR/cluster-ca.pem.",
            ) from error
        raise Unreachable(f"{url} is not responding: {os_error_text(error)}") from error
    nonces = {"worker_nonce": nonce, "member_nonce": member_nonce}
    link = MemberLink(
        url,
        chunks,
        writer,
        incoming=MessageSigner(secret, **nonces, of="member"),
        outgoing=MessageSigner(secret, **nonces, of="worker"),
        on_message=on_message,
    )
    try:
        await link.ask(greeting, type(None))
    except BaseException:
        await link.close()
        raise
    return link


async def _open(route: Route) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    place = urlsplit(route.url)
    host = place.hostname
    port = place.port or _PORTS[place.scheme]
    tls = route.tls or (True if place.scheme == "https" else None)
    connect = partial(
        asyncio.open_connection,
        host,
        port,
        ssl=tls,
        happy_eyeballs_delay=_next_address_delay(host or ""),
    )
    try:
        return await connect()
    except ssl.SSLCertVerificationError:
        for name in route.member_hosts:
            with suppress(ssl.SSLCertVerificationError):
                return await connect(server_hostname=name)
        raise


def _next_address_delay(host: str) -> float | None:
    """Without a delay, one address that drops packets hides the other addresses of a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return 0.25
    return None


def _request_head(url: str, signed: Mapping[str, str]) -> bytes:
    """Return the request head. The chunked body lasts as long as the connection."""
    headers = {"Host": urlsplit(url).netloc, "Transfer-Encoding": "chunked", **signed}
    lines = [f"POST /{PATH} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    return "\r\n".join((*lines, "", "")).encode()


async def _answer(url: str, reader: asyncio.StreamReader, name: str, secret: bytes) -> "_Chunks":
    head = await reader.readuntil(b"\r\n\r\n")
    status = head.partition(b" ")[2][:3]
    if status == b"200":
        return _Chunks(reader)
    body = await reader.read(_REFUSAL_BYTES)
    with suppress(msgspec.MsgspecError):
        notice = msgspec.json.decode(body, type=RevocationNotice)
        if hmac.compare_digest(notice.proof, revocation_of(secret)):
            raise Revoked(
                name, notice.proof, may_rejoin=notice.may_rejoin, is_awaited=notice.is_awaited
            )
    try:
        problem = msgspec.json.decode(body, type=_Problem)
    except msgspec.MsgspecError:
        problem = _Problem(body.decode(errors="replace"))
    kind = Unauthenticated if status == b"401" else Unreachable
    if problem.type.endswith(OutdatedCopy.kind):
        kind = OutdatedCopy
    raise kind(
        f"{url} rejected the request with HTTP status {status.decode()}: {problem.detail}",
        hint=problem.hint,
    )


class _Problem(msgspec.Struct):
    detail: str
    hint: str = ""
    type: str = ""


class _Chunks:
    """Reader for a chunked response body (RFC 9112, 7.1)."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        self._reader = reader
        self._held = bytearray()

    async def read(self, size: int) -> bytes:
        """Return exactly `size` bytes. Raises EOFError at the end."""
        while len(self._held) < size:
            length = int((await self._reader.readline()).strip() or b"0", 16)
            if not length:
                raise EOFError
            self._held += (await self._reader.readexactly(length + 2))[:-2]
        data = bytes(self._held[:size])
        del self._held[:size]
        return data
