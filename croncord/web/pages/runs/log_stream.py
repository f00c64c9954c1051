"""Live logs: a stream of HTML lines for the run page, and the last lines for the job page."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Final

import msgspec
from aiohttp import web

from croncord.clock.pacing import checkpoint
from croncord.domain.runs.status import shown_state
from croncord.domain.runs.status_style import look
from croncord.protocol.ports import LogChunk
from croncord.web import auth
from croncord.web.log_reader import Output
from croncord.web.pages.frame import Frame
from croncord.web.pages.runs.log_lines import Line, OutputLines, html_of
from croncord.web.pages.runs.log_window import read_last_lines
from croncord.web.stream import Event, send_events

EVENT_LINES: Final = 500
BURST_SECONDS: Final = 0.1
BURST_CHUNKS: Final = 64
_TAIL_LINES: Final = 2


class OutputStream:
    """Handlers for the parts of a log that scripts fetch."""

    def __init__(self, frame: Frame) -> None:
        self._frame = frame

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/runs/{run}/output", self.stream),
            web.get("/runs/{run}/tail", self.tail),
        ]

    async def tail(self, request: web.Request) -> web.Response:
        """Send the lines for a job's status card. The page itself must not wait for another node."""
        caller = auth.caller(request)
        run_id = request.match_info["run"]
        output = await Output.find(self._frame.services, caller, run_id, stale=True)
        return web.Response(text=await read_last_lines(output, _TAIL_LINES) or "No logs yet.")

    async def stream(self, request: web.Request) -> web.StreamResponse:
        """Stream lines until the attempt ends. A reconnecting browser resumes where it was.

        Events: `lines` with `{lines, count, unfinished, progress}`, and `end` with `{ended}`. With
        `?once`, the stream closes after the existing lines, for browsers that have no spare
        connection. Lines that contain the text in `?find` are highlighted.
        """
        output = await Output.find(
            self._frame.services,
            auth.caller(request),
            request.match_info["run"],
            attempt=requested_attempt(request),
        )
        place = request.headers.get("Last-Event-ID") or request.query.get("from", "")
        find = request.query.get("find", "")
        events = _events(output, OutputLines(place), find, follow="once" not in request.query)
        return await send_events(request, events, check=output.check)


def requested_attempt(request: web.Request) -> int | None:
    """Return the `attempt` query parameter, or None for the latest attempt."""
    text = request.query.get("attempt", "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 6 else None


async def _events(
    output: Output, reader: OutputLines, find: str, *, follow: bool
) -> AsyncGenerator[Event, None]:
    """Convert batches of chunks to events of at most 500 lines each."""
    chunks = output.chunks(reader.offset, follow=follow, system=True)
    async with aclosing(_bursts(chunks)) as bursts:
        async for burst in bursts:
            lines: list[Line] = []
            for chunk in burst:
                reader.feed(chunk)
                while taken := reader.take(EVENT_LINES - len(lines)):
                    lines += taken
                    if len(lines) == EVENT_LINES:
                        yield _lines(reader, lines, find)
                        lines = []
                await checkpoint()
            if lines or (reader.unfinished() and not reader.is_repeating):
                yield _lines(reader, lines, find)
    if follow or not output.is_open:
        yield Event(msgspec.json.encode({"ended": _ended(output)}).decode(), "end")


def _ended(output: Output) -> str:
    """Describe the attempt's result."""
    run = output.run
    if output.is_open or run.attempt != output.key.attempt:
        return "Finished"
    exit_code = run.exit_code
    return look(shown_state(run.state, run.reason)).word + (
        f", exit {exit_code}" if exit_code else ""
    )


def _lines(reader: OutputLines, lines: list[Line], find: str) -> Event:
    unfinished = reader.unfinished()
    progress = [it for it in (line.progress for line in (*lines, *unfinished)) if it is not None]
    body = {
        "lines": html_of(lines, find),
        "count": len(lines),
        "unfinished": html_of(unfinished, find),
        "progress": progress[-1] if progress else None,
    }
    return Event(msgspec.json.encode(body).decode(), "lines", reader.place)


async def _bursts(
    chunks: AsyncGenerator[LogChunk, None],
) -> AsyncGenerator[list[LogChunk], None]:
    """Batch the chunks that arrive within `BURST_SECONDS` of the first."""
    upcoming: asyncio.Task[LogChunk | None] | None = None
    try:
        while True:
            first = await anext(chunks, None) if upcoming is None else await upcoming
            upcoming = None
            if first is None:
                return
            burst = [first]
            due = asyncio.get_running_loop().time() + BURST_SECONDS
            while len(burst) < BURST_CHUNKS:
                upcoming = upcoming or asyncio.create_task(_next(chunks))
                left = due - asyncio.get_running_loop().time()
                done, _ = await asyncio.wait({upcoming}, timeout=max(0.0, left))
                if not done:
                    break
                chunk, upcoming = upcoming.result(), None
                if chunk is None:
                    yield burst
                    return
                burst.append(chunk)
            yield burst
    finally:
        if upcoming is not None:
            upcoming.cancel()
            await asyncio.wait({upcoming})
        await chunks.aclose()


async def _next(chunks: AsyncIterator[LogChunk]) -> LogChunk | None:
    return await anext(chunks, None)
