"""`/api/v1/runs/{run}/log`: a run's logs as raw bytes or server-sent events."""

import base64
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

import msgspec
from aiohttp import web

from croncord.errors import FieldError, Invalid, Malformed
from croncord.operations.runs import GET_LOG, LogQuery
from croncord.protocol.ports import LogChunk
from croncord.web.api.endpoint import Call, handles
from croncord.web.log_reader import Output, count_lines, without_first_lines
from croncord.web.stream import Event, in_blocks, send_bytes, send_events

_DIGITS_MAX = 16


@handles(GET_LOG)
async def log(call: Call[LogQuery]) -> web.StreamResponse:
    query = call.input
    if query.tail is not None and query.offset:
        raise Invalid([FieldError("tail", "cannot be combined with offset")])
    output = await Output.find(
        call.services,
        call.caller,
        call.input.run,
        attempt=query.attempt,
        stream=query.stream or None,
        stale=bool(query.stale),
    )
    if call.request.method != "HEAD":
        what = f"log of attempt {output.key.attempt}"
        await call.services.audit_events.record_download(call.caller, output.run, what)
    if "text/event-stream" in call.request.headers.get("Accept", ""):
        return await _events(call, output)
    return await _raw(call, output)


async def _raw(call: Call[LogQuery], output: Output) -> web.StreamResponse:
    query = call.input
    response = web.StreamResponse(
        headers={
            "Content-Type": "text/plain; charset=utf-8",
            "Content-Security-Policy": "default-src 'none'; sandbox",
            "Croncord-Log-Complete": str(output.is_complete).lower(),
            "Croncord-Log-Truncated-Bytes": str(output.truncated_bytes),
            "Croncord-Log-Attempt": str(output.key.attempt),
        }
    )
    if call.request.method == "HEAD":
        response.content_length = await output.size()
        await response.prepare(call.request)
        return response
    if query.tail is not None:
        offset, extra = await _tail(output, query.tail)
        chunks = without_first_lines(output.chunks(offset, follow=query.follow), extra)
    else:
        chunks = output.chunks(follow=query.follow)
    pieces = _cut(chunks, query.offset, query.limit)
    if not (query.follow and output.is_open):
        pieces = in_blocks(pieces)
    async with aclosing(pieces):
        if query.follow:
            return await send_bytes(call.request, response, pieces, check=output.check)
        prefetched = await prefetch_first(pieces)
        return await send_bytes(call.request, response, prefetched, check=output.check)


async def _tail(output: Output, lines: int) -> tuple[int, int]:
    """Return the offset from which to read the last lines, and the number of lines to skip."""
    offset = await output.tail_offset(lines)
    return offset, await count_lines(output.chunks(offset)) - lines


async def _cut(
    chunks: AsyncGenerator[LogChunk, None], offset: int, limit: int | None
) -> AsyncGenerator[bytes, None]:
    """Skip `offset` bytes, then yield at most `limit` bytes."""
    async with aclosing(chunks):
        async for chunk in chunks:
            data = chunk.data[offset:]
            offset = max(0, offset - len(chunk.data))
            if limit is not None:
                data = data[:limit]
                limit -= len(data)
            if data:
                yield data
            if limit == 0:
                return


async def prefetch_first(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Fetch the first chunk now, so that an early error still gets an HTTP error response."""
    first = await anext(pieces, b"")

    async def all_pieces() -> AsyncIterator[bytes]:
        yield first
        async for piece in pieces:
            yield piece

    return all_pieces()


async def _events(call: Call[LogQuery], output: Output) -> web.StreamResponse:
    start = call.input.offset
    extra = 0
    seen = call.request.headers.get("Last-Event-ID")
    if seen:
        if not seen.isascii() or not seen.isdigit() or len(seen) > _DIGITS_MAX:
            raise Malformed(f"Last-Event-ID: {seen[:64]!r} is not a valid event ID for this stream")
        start = int(seen)
    elif call.input.tail is not None:
        start, extra = await _tail(output, call.input.tail)
    events = _output_events(output, start, extra, follow=call.input.follow)
    if not (call.input.follow and output.is_open):
        events = in_blocks(events)
    return await send_events(call.request, events, check=output.check)


async def _output_events(
    output: Output, offset: int, extra_lines: int, *, follow: bool
) -> AsyncGenerator[bytes, None]:
    stored = output.chunks(offset, follow=follow, system=True)
    async with aclosing(without_first_lines(stored, extra_lines)) as chunks:
        async for chunk in chunks:
            offset = chunk.next_offset
            yield Event(msgspec.json.encode(_chunk(chunk)).decode(), "output", str(offset)).encode()
    end = {
        "complete": output.is_complete,
        "state": output.run.state,
        "attempt": output.key.attempt,
        "offset": offset,
    }
    yield Event(msgspec.json.encode(end).decode(), "end", str(offset)).encode()


def _chunk(chunk: LogChunk) -> dict[str, str | int]:
    """Convert a chunk to event data: text, or Base64 if the chunk is not valid UTF-8."""
    event: dict[str, str | int] = {"stream": chunk.stream, "ms": chunk.milliseconds}
    if chunk.is_gap:
        event["gap"] = True
    try:
        return event | {"text": chunk.data.decode()}
    except UnicodeDecodeError:
        return event | {"base64": base64.b64encode(chunk.data).decode()}
