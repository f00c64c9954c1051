"""One HTTP/1.1 request and its response (RFC 9112), on a connection of their own.

This does not use aiohttp, whose import takes longer than all the rest of a command.
"""

import asyncio
import re
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager
from typing import Final, NamedTuple

from multidict import CIMultiDict
from yarl import URL

from croncord.client.bodies import PIECE_BYTES, Body
from croncord.text.os_errors import os_error_text

_STATUS_LINE: Final = re.compile(rb"HTTP/1\.[01] ([1-9][0-9]{2})(?: .*)?")
_CHUNK_SIZE: Final = re.compile(rb"([0-9a-fA-F]{1,16})[ \t]*(?:;.*)?")
_HEADERS_MAX: Final = 256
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
    channel: Channel, head: bytes, body: Body | None, quiet_seconds: float
) -> AsyncIterator[Response]:
    """Send a request and yield the response. Raises ResponseLost, and the errors of the body.

    Once the request is sent, the server may be silent for at most `quiet_seconds` at a time.
    """
    sending = asyncio.create_task(_send(channel.writer, head, body))
    receiving = asyncio.create_task(read_head(channel.reader))
    try:
        # A refusal can arrive before the server has read the whole request.
        await asyncio.wait((sending, receiving), return_when=asyncio.FIRST_COMPLETED)
        if sending.done():
            sending.result()
        async with _at_most(quiet_seconds):
            status, headers = await receiving
        framed = _framed(channel.reader, status, headers, quiet_seconds)
        is_gzip = headers.get("Content-Encoding", "").lower() == "gzip"
        async with aclosing(framed), aclosing(_gunzipped(framed) if is_gzip else framed) as pieces:
            yield Response(status, headers, pieces)
    finally:
        sending.cancel()
        receiving.cancel()
        await asyncio.gather(sending, receiving, return_exceptions=True)


def request_head(method: str, target: str, headers: Mapping[str, str]) -> bytes:
    lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {it}" for name, it in headers.items())]
    if any("\r" in line or "\n" in line for line in lines):
        raise ValueError("a request header contains a line break")
    return "\r\n".join((*lines, "", "")).encode()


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


async def _send(writer: asyncio.StreamWriter, head: bytes, body: Body | None) -> None:
    writer.write(head)
    if body is None:
        return
    is_chunked = body.size is None
    async with aclosing(body.pieces()) as pieces:
        async for piece in pieces:
            writer.write(b"%x\r\n%b\r\n" % (len(piece), piece) if is_chunked else piece)
            try:
                await writer.drain()
            except OSError:
                return  # the reader gets the same error, or the response that explains it
    if is_chunked:
        writer.write(b"0\r\n\r\n")


async def read_head(reader: Reader) -> tuple[int, CIMultiDict[str]]:
    """Return the status and headers of the final response. Raises ResponseLost."""
    while True:
        status = _STATUS_LINE.fullmatch(await _line(reader))
        if not status:
            raise ResponseLost(_NOT_HTTP)
        headers: CIMultiDict[str] = CIMultiDict()
        while line := await _line(reader):
            if len(headers) == _HEADERS_MAX:
                raise ResponseLost(_NOT_HTTP)
            name, _, value = line.decode(errors="replace").partition(":")
            headers.add(name, value.strip())
        if int(status[1]) >= 200:
            return int(status[1]), headers


async def _framed(
    reader: Reader, status: int, headers: CIMultiDict[str], seconds: float
) -> AsyncGenerator[bytes, None]:
    """Yield the body up to the end that its headers define."""
    if status in (204, 304):
        return
    if "Transfer-Encoding" in headers:
        if ",".join(headers.getall("Transfer-Encoding")).lower() != "chunked":
            raise ResponseLost(_NOT_HTTP)
        while left := await _chunk_size(reader, seconds):
            while left:
                yield (piece := await _piece(reader, left, seconds))
                left -= len(piece)
            async with _at_most(seconds):
                if await _line(reader):
                    raise ResponseLost(_NOT_HTTP)
    elif "Content-Length" in headers:
        left = _length(headers)
        while left:
            yield (piece := await _piece(reader, left, seconds))
            left -= len(piece)
    else:
        while piece := await _piece(reader, PIECE_BYTES, seconds, may_end=True):
            yield piece


def _length(headers: CIMultiDict[str]) -> int:
    length = ",".join(set(headers.getall("Content-Length")))
    if not re.fullmatch(r"[0-9]{1,19}", length):
        raise ResponseLost(_NOT_HTTP)
    return int(length)


async def _chunk_size(reader: Reader, seconds: float) -> int:
    async with _at_most(seconds):
        size = _CHUNK_SIZE.fullmatch(await _line(reader))
    if not size:
        raise ResponseLost(_NOT_HTTP)
    return int(size[1], 16)


async def _piece(reader: Reader, at_most: int, seconds: float, *, may_end: bool = False) -> bytes:
    async with _at_most(seconds):
        piece = await reader.read(at_most)
    if not piece and (reader.failure or not may_end):
        raise reader.lost()
    return piece


async def _line(reader: Reader) -> bytes:
    try:
        return (await reader.readuntil(b"\n")).removesuffix(b"\n").removesuffix(b"\r")
    except asyncio.IncompleteReadError:
        raise reader.lost() from None
    except asyncio.LimitOverrunError:
        raise ResponseLost(_NOT_HTTP) from None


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
        data, is_full = piece, False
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
