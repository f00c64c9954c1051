"""A worker's connection to a member: one request over HTTP that both sides go on speaking in.

See `croncord.worker_messages`; the other end is `croncord.web.worker_door`. Plain streams do, and spare
each worker the 10 MiB that an HTTP library takes.
"""

import asyncio
import itertools
import secrets
import ssl
from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeVar
from urllib.parse import urlsplit

import msgspec

from croncord.errors import CronCordError, OutcomeUnknown, Unauthenticated, Unreachable
from croncord.peer_auth import PeerSigner
from croncord.reasons import os_error_text
from croncord.worker_messages import (
    CODE_BYTES,
    NONCE_BYTES,
    PATH,
    Answer,
    Asked,
    Attach,
    Question,
    Seal,
    Told,
    error_of,
    length_of,
)

CONNECT_SECONDS: Final = 5.0
ANSWER_SECONDS: Final = 20.0
"""Without an answer for so long the connection is given up."""
_PORTS: Final = {"http": 80, "https": 443}
_REFUSAL_BYTES: Final = 2000

_encode = msgspec.msgpack.Encoder().encode
_decode_told = msgspec.msgpack.Decoder(Told).decode

T = TypeVar("T")


class MemberLink:
    """An open connection; `connect` makes one."""

    def __init__(
        self,
        url: str,
        reader: "_Chunks",
        writer: asyncio.StreamWriter,
        *,
        incoming: Seal,
        outgoing: Seal,
        on_told: Callable[[Told], None],
    ) -> None:
        self.url = url
        self._reader = reader
        self._writer = writer
        self._incoming = incoming
        self._outgoing = outgoing
        self._numbers = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[Answer]] = {}
        self._is_given_up = False
        self._listening = asyncio.create_task(self._listen(on_told))

    async def ask(self, question: Question, kind: type[T], *, seconds: float = ANSWER_SECONDS) -> T:
        """Return the answer. Raises what the member raised, Unreachable, OutcomeUnknown.

        Who does not answer in time is given up: what was asked may yet be done.
        """
        if self.is_closed:
            raise Unreachable(f"not connected to {self.url}")
        number = next(self._numbers)
        waiting = self._waiting[number] = asyncio.get_running_loop().create_future()
        body = self._outgoing.wrap(_encode(Asked(number, question)))  # type: ignore[arg-type]
        try:
            async with asyncio.timeout(seconds):
                self._writer.write(b"%x\r\n%b\r\n" % (len(body), body))
                await self._writer.drain()
                answer = await waiting
        except OSError as error:  # a TimeoutError too
            self._is_given_up = True
            self._listening.cancel()
            raise OutcomeUnknown(f"{self.url} is not responding: {os_error_text(error)}") from error
        finally:
            self._waiting.pop(number, None)
        if answer.failure is not None:
            raise error_of(answer.failure)
        return msgspec.msgpack.decode(answer.value, type=kind)

    def in_background(self, work: Coroutine[Any, Any, None]) -> None:
        """Do something as long as the connection lasts."""
        task = asyncio.create_task(work)
        self._listening.add_done_callback(lambda _: task.cancel())

    @property
    def is_closed(self) -> bool:
        """Whether nothing can be asked any more."""
        return self._is_given_up or self._listening.done()

    async def closed_within(self, seconds: float) -> None:
        """Wait for so long, or until the connection ends."""
        await asyncio.wait([self._listening], timeout=max(0.0, seconds))

    async def close(self) -> None:
        """End it."""
        self._listening.cancel()
        await asyncio.wait([self._listening])

    async def _listen(self, on_told: Callable[[Told], None]) -> None:
        reason = "the connection was closed"
        try:
            while True:
                length = length_of(await self._reader.read(4))
                code, body = await self._reader.read(CODE_BYTES), await self._reader.read(length)
                self._incoming.check(code, body)
                told = _decode_told(body)
                if not isinstance(told, Answer):
                    on_told(told)
                elif (waiting := self._waiting.get(told.number)) and not waiting.done():
                    waiting.set_result(told)
        except (OSError, EOFError) as error:
            reason = os_error_text(error) if isinstance(error, OSError) else reason
        except (Unauthenticated, msgspec.MsgspecError, ValueError, CronCordError) as error:
            reason = str(error)
        finally:
            self._writer.close()
            for waiting in self._waiting.values():
                if not waiting.done():
                    waiting.set_exception(OutcomeUnknown(f"{self.url} did not respond: {reason}"))


async def connect(
    url: str,
    greeting: Attach,
    *,
    secret: bytes,
    now_ms: int,
    tls: ssl.SSLContext | None,
    on_told: Callable[[Told], None],
) -> MemberLink:
    """Connect to a member and say who this is. `on_told` gets what it tells unasked.

    Raises CronCordError: Unreachable, or what the member refuses it with.
    """
    nonce = secrets.token_urlsafe(16)
    try:
        async with asyncio.timeout(CONNECT_SECONDS):
            reader, writer = await _call(url, secret, now_ms, nonce, tls)
            try:
                chunks = await _answer(url, reader)
                member_nonce = (await chunks.read(NONCE_BYTES)).decode("ascii")
            except BaseException:
                writer.close()
                raise
    except (OSError, EOFError, ValueError, asyncio.LimitOverrunError) as error:
        raise Unreachable(f"{url} is not responding: {os_error_text(error)}") from error
    nonces = {"worker_nonce": nonce, "member_nonce": member_nonce}
    link = MemberLink(
        url,
        chunks,
        writer,
        incoming=Seal(secret, **nonces, of="member"),
        outgoing=Seal(secret, **nonces, of="worker"),
        on_told=on_told,
    )
    try:
        await link.ask(greeting, type(None))
    except BaseException:
        await link.close()
        raise
    return link


async def _call(
    url: str, secret: bytes, now_ms: int, nonce: str, tls: ssl.SSLContext | None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Send the head of the request; its body goes on as long as the connection."""
    place = urlsplit(url)
    reader, writer = await asyncio.open_connection(
        place.hostname,
        place.port or _PORTS[place.scheme],
        ssl=tls or (True if place.scheme == "https" else None),
    )
    signed = PeerSigner(secret).headers(
        "POST", url, f"/{PATH}", body=b"", now_ms=now_ms, nonce=nonce
    )
    headers = {"Host": place.netloc, "Transfer-Encoding": "chunked", **signed}
    lines = [f"POST /{PATH} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    writer.write("\r\n".join((*lines, "", "")).encode("ascii"))
    return reader, writer


async def _answer(url: str, reader: asyncio.StreamReader) -> "_Chunks":
    head = await reader.readuntil(b"\r\n\r\n")
    status = head.split(b" ", 2)[1]
    if status != b"200":
        told = (await reader.read(_REFUSAL_BYTES)).decode(errors="replace")
        raise Unreachable(
            f"{url} rejected the request with HTTP status {status.decode()}: {_detail(told)}"
        )
    return _Chunks(reader)


class _Chunks:
    """The body of an answer that comes in chunks (RFC 9112, 7.1)."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        self._reader = reader
        self._held = bytearray()

    async def read(self, size: int) -> bytes:
        """Return just so many bytes. Raises EOFError at the end."""
        while len(self._held) < size:
            length = int((await self._reader.readline()).strip() or b"0", 16)
            if not length:
                raise EOFError
            self._held += (await self._reader.readexactly(length + 2))[:-2]
        data = bytes(self._held[:size])
        del self._held[:size]
        return data


def _detail(body: str) -> str:
    """Return what a problem answer says in words."""
    try:
        told: Any = msgspec.json.decode(body)
        return str(told["detail"])
    except (msgspec.MsgspecError, KeyError, TypeError):
        return body
