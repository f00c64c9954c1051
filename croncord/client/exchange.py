"""One HTTP/1.1 request and its response, on a connection of their own.

This uses h11 and not aiohttp, whose import takes longer than all the rest of a command.
"""

import asyncio
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager
from typing import Final, NamedTuple

import h11
from multidict import CIMultiDict
from yarl import URL

from croncord.client.bodies import PIECE_BYTES, Body
from croncord.text.os_errors import os_error_text

_HEAD_BYTES_MAX: Final = 64 * 1024
_START: Final = b"HTTP/1."
_GZIP: Final = zlib.MAX_WBITS | 16
_CLOSED: Final = "the other side closed the connection"
_NOT_HTTP: Final = "the response is not valid HTTP"
_DAMAGED: Final = "the response cannot be decompressed"


class ResponseLost(Exception):
    """The server may have received the request, but its response is missing or incomplete."""


class Reader(asyncio.StreamReader):
    """A reader that keeps the data that arrived before the connection failed.

    A server may refuse an upload and then reset the connection.
    """

    failure: Exception | None = None

    def set_exception(self, exc: Exception) -> None:
        self.failure = exc
        self.feed_eof()

    def lost(self) -> ResponseLost:
        return ResponseLost(os_error_text(self.failure) if self.failure else _CLOSED)


class Channel(NamedTuple):
    """An open connection."""

    reader: Reader
    writer: asyncio.StreamWriter


class Response(NamedTuple):
    status: int
    headers: Mapping[str, str]
    pieces: AsyncIterator[bytes]
    """The decompressed body, as it arrives. Raises ResponseLost."""

    async def read(self) -> bytes:
        return b"".join([piece async for piece in self.pieces])


@asynccontextmanager
async def exchange(
    channel: Channel, head: h11.Request, body: Body | None, quiet_seconds: float
) -> AsyncIterator[Response]:
    """Send a request and yield the response. Raises ResponseLost, and the errors of the body.

    Once the request is sent, the server may be silent for at most `quiet_seconds` at a time.
    """
    http = h11.Connection(h11.CLIENT, _HEAD_BYTES_MAX)
    channel.writer.write(http.send(head))
    sending = asyncio.create_task(_send(http, channel.writer, body))
    receiving = asyncio.create_task(_read_head(http, channel.reader))
    try:
        # A refusal can arrive before the server has read the whole request.
        await asyncio.wait((sending, receiving), return_when=asyncio.FIRST_COMPLETED)
        if sending.done():
            sending.result()
        async with _at_most(quiet_seconds):
            status, headers = await receiving
        framed = _read_body(http, channel.reader, quiet_seconds)
        is_gzip = headers.get("Content-Encoding", "").lower() == "gzip"
        async with aclosing(framed), aclosing(_gunzipped(framed) if is_gzip else framed) as pieces:
            yield Response(status, headers, pieces)
    finally:
        sending.cancel()
        receiving.cancel()
        await asyncio.gather(sending, receiving, return_exceptions=True)


def request_head(method: str, target: str, headers: Mapping[str, str]) -> h11.Request:
    fields = [(name.encode(), value.strip(" \t").encode()) for name, value in headers.items()]
    try:
        return h11.Request(method=method, target=target, headers=fields)
    except h11.LocalProtocolError:  # its message quotes the value, which may be a token
        raise ValueError("a request header contains a line break or a control character") from None


def standard_headers(method: str, url: URL, body: Body | None) -> dict[str, str]:
    """Return the headers that tell the server how `exchange` sends and reads messages."""
    headers = {
        "Host": url.host_port_subcomponent or "",
        "Accept": "*/*",
        "Accept-Encoding": "gzip",
        "Connection": "close",
    }
    if body is None:
        return headers if method == "GET" else headers | {"Content-Length": "0"}
    headers["Content-Type"] = body.media_type
    if body.size is None:
        return headers | {"Transfer-Encoding": "chunked"}
    return headers | {"Content-Length": str(body.size)}


async def _send(http: h11.Connection, writer: asyncio.StreamWriter, body: Body | None) -> None:
    if body is None:
        return
    async with aclosing(body.pieces()) as pieces:
        async for piece in pieces:
            writer.write(http.send(h11.Data(piece)))
            try:
                await writer.drain()
            except OSError:
                return  # the reader gets the same error, or the response that explains it
    writer.write(http.send(h11.EndOfMessage()))


async def _read_head(http: h11.Connection, reader: Reader) -> tuple[int, CIMultiDict[str]]:
    """Return the status and headers of the final response. Raises ResponseLost."""
    # h11 would wait for a blank line, which a server of another protocol never sends.
    start = await reader.read(len(_START))
    if not _START.startswith(start):
        raise ResponseLost(_NOT_HTTP)
    http.receive_data(start)
    while not isinstance(event := await _next_event(http, reader), h11.Response):
        if not isinstance(event, h11.InformationalResponse):
            raise reader.lost()
    fields = ((name.decode(), value.decode(errors="replace")) for name, value in event.headers)
    return event.status_code, CIMultiDict(fields)


async def _read_body(
    http: h11.Connection, reader: Reader, seconds: float
) -> AsyncGenerator[bytes, None]:
    while True:
        async with _at_most(seconds):
            event = await _next_event(http, reader)
        if not isinstance(event, h11.Data):
            return
        yield bytes(event.data)


async def _next_event(http: h11.Connection, reader: Reader) -> object:
    try:
        while (event := http.next_event()) is h11.NEED_DATA:
            data = await reader.read(PIECE_BYTES)
            if not data and reader.failure:
                raise reader.lost()
            http.receive_data(data)
    except h11.RemoteProtocolError:
        _, is_closed = http.trailing_data
        raise (reader.lost() if is_closed else ResponseLost(_NOT_HTTP)) from None
    return event


@asynccontextmanager
async def _at_most(seconds: float) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError:
        raise ResponseLost(f"no data was received for {seconds:g} s") from None


async def _gunzipped(pieces: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
    """Decompress in pieces of limited size. A body may consist of several gzip members."""
    member = None
    async for piece in pieces:
        data = piece
        is_full = False
        while data or is_full:
            if member is None or member.eof:
                member = zlib.decompressobj(_GZIP)
            try:
                plain = member.decompress(data, PIECE_BYTES)
            except zlib.error:
                raise ResponseLost(_DAMAGED) from None
            if plain:
                yield plain
            data = member.unused_data if member.eof else member.unconsumed_tail
            is_full = len(plain) == PIECE_BYTES and not member.eof
    if member is not None and not member.eof:
        raise ResponseLost(_DAMAGED)
