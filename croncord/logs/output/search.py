"""Line-by-line search in the logs stored on this node.

It searches the text that a reader sees: one stream, or both in order. A call stops at its hit
limit, or between two logs after about two seconds, and reports how far it got. Regular expressions
run in a subprocess that is killed on timeout.
"""

import asyncio
import struct
import sys
import time
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Final

import msgspec

from croncord.clock.pacing import checkpoint
from croncord.errors import NotFound, StoreError, Unreachable
from croncord.logs.output import regex_worker
from croncord.logs.output.local import LocalLogs
from croncord.logs.output.reading import local_frames
from croncord.protocol.frame_mask import FrameMask
from croncord.protocol.log_frames import STDERR, STDOUT, LogText, decode_frames, shown
from croncord.protocol.ports import LogKey, LogSearchRequest, SearchAnswer, SearchHit
from croncord.text.ansi import is_redrawn, plain_text
from croncord.text.cuts import cut_before

BUDGET_SECONDS: Final = 2.0
PATIENCE_SECONDS: Final = 2.0
"""Timeout for a regular expression on one piece of a log, about 256 KiB."""
SHOWN_BYTES: Final = 500
"""Maximum returned length of a matching line."""
CONTEXT_LINES: Final = 2
CONTEXT_BYTES: Final = 160
"""Maximum returned length of a context line."""
LINE_BYTES_MAX: Final = 1024 * 1024
"""A longer line is searched in parts."""
DRAWN_BYTES: Final = 8192
"""The excerpt of a progress bar is drawn from this many of its last bytes."""
AT_ONCE: Final = 2

_SIZE = struct.Struct(">I")
_STREAMS = {"": (STDOUT, STDERR), "stdout": (STDOUT,), "stderr": (STDERR,)}
Matcher = Callable[[bytes], Awaitable[list[int]]]
"""Takes complete lines and returns the start offsets of those that match."""


class _TooSlowError(Exception):
    """The regular expression timed out."""


class LocalSearch:
    """Searches this node's copies."""

    def __init__(self, local: LocalLogs) -> None:
        self._local = local
        self._semaphore = asyncio.Semaphore(AT_ONCE)

    async def search(self, order: LogSearchRequest) -> SearchAnswer:
        """Search logs in the given order; see `SearchAnswer`."""
        hits: list[SearchHit] = []
        absent: list[LogKey] = []
        searched = incomplete = 0
        problem = ""
        async with self._semaphore, AsyncExitStack() as stack:
            matcher = await self._matcher(order, stack)
            give_up_at = time.monotonic() + BUDGET_SECONDS
            for key in order.keys:
                if time.monotonic() > give_up_at or len(hits) >= order.limit:
                    break
                await checkpoint()
                after = order.after if not searched else -1
                try:
                    incomplete += await self._search_one(key, order, after, matcher, hits)
                except (NotFound, StoreError, Unreachable):
                    absent.append(key)
                except _TooSlowError:
                    problem = "the regular expression timed out; use a simpler one"
                    break
                searched += 1
        return SearchAnswer(tuple(hits), tuple(absent), searched, problem, incomplete)

    async def _matcher(self, order: LogSearchRequest, stack: AsyncExitStack) -> Matcher:
        if order.regex and not order.lowercase:
            worker = await _Worker.start(order.pattern.encode())
            stack.push_async_callback(worker.stop)
            return worker.match
        wanted = (order.lowercase or order.pattern).encode()

        async def match(text: bytes) -> list[int]:
            return await self._local.in_thread(
                lambda: lines_with(wanted, text.lower() if order.lowercase else text)
            )

        return match

    async def _search_one(
        self,
        key: LogKey,
        order: LogSearchRequest,
        after: int,
        matcher: Matcher,
        hits: list[SearchHit],
    ) -> bool:
        """Add one log's hits, and return whether a part of its output is missing.

        Raises NotFound or StoreError if there is no intact copy.
        """
        if self._local.status(key) is None or not self._local.is_current(key):
            raise NotFound("this node has at most the beginning of the log")
        before = len(hits)
        text = b""
        lines = _Lines(key, after, hits)
        masked = order.masked.get(key.run_id)
        reader = _TextReader(order.stream, None if masked is None else FrameMask(masked))
        try:
            async for data in local_frames(self._local, key, offset=0, follow=False):
                text += reader.read(data)
                end = text.rfind(b"\n") + 1
                if not end and len(text) >= LINE_BYTES_MAX:
                    text = lines.skip(text, is_match=bool(await matcher(text)))
                if end:
                    lines.add(text[:end], await matcher(text[:end]))
                    text = text[end:]
                if len(hits) >= order.limit:
                    break
            else:
                if text:
                    lines.add(text, await matcher(text))
        except BaseException:
            del hits[before:]
            raise
        del hits[order.limit :]
        return reader.has_gap or reader.is_held_back


class _TextReader:
    """Turns frames into the text that the API serves, so that offsets and line numbers agree."""

    def __init__(self, stream: str, mask: FrameMask | None) -> None:
        self._mask = mask
        self._streams = _STREAMS[stream]
        self._text = LogText()
        self.has_gap = False
        self.is_held_back = False

    def read(self, data: bytes) -> bytes:
        pieces = []
        frames = decode_frames(data)[0]
        if self._mask:
            frames = [*map(self._mask.masked, frames)]
        for frame in frames:
            if frame.is_gap:
                self.has_gap = True
                pieces.append(self._text.add(shown(frame), is_marker=True))
            elif frame.is_preview:
                self.is_held_back = True
            elif frame.is_output:
                self.is_held_back = False
            if frame.stream in self._streams:
                pieces.append(self._text.add(frame.payload, is_marker=False))
        return b"".join(pieces)


class _Lines:
    """Tracks offsets and line numbers in a log and records the hits with context."""

    def __init__(self, key: LogKey, after: int, hits: list[SearchHit]) -> None:
        self._key = key
        self._after = after
        self._hits = hits
        self._offset = 0
        self._line = 1
        self._tail: list[str] = []
        """The last lines of the previous part."""
        self._short: list[int] = []
        """Indexes of the hits that still need trailing context from the next part."""
        self._beginning = b""
        """Of the line that is being skipped."""
        self._skipped = 0
        self._is_skipped_match = False

    def skip(self, text: bytes, *, is_match: bool) -> bytes:
        """Pass over a part of a long line, so that the line is one hit. Return the rest to keep."""
        size = text.rfind(b"\r", 0, len(text) - DRAWN_BYTES)
        if size > 0:  # a progress bar, which is shown in its last state
            self._beginning = b""
        else:
            size = cut_before(text, len(text) - DRAWN_BYTES)
            self._beginning = self._beginning or text[: cut_before(text, SHOWN_BYTES)]
        self._skipped += size
        self._is_skipped_match |= is_match
        return text[size:]

    def add(self, text: bytes, starts: list[int]) -> None:
        """Process the next part of the log, given the start offsets of its matching lines."""
        if self._beginning:  # it stands for the long line that ends here
            _, newline, rest = text.partition(b"\n")
            shorter = self._beginning + newline + rest
            removed = len(text) - len(shorter)
            text = shorter
            self._beginning = b""
            starts = [start - removed if start else 0 for start in starts]
            self._skipped += removed
        self._complete(text)
        line = self._line
        counted = 0
        if self._is_skipped_match and starts[:1] != [0]:
            starts = [0, *starts]
        for start in starts:
            line += text.count(b"\n", counted, start)
            counted = start
            at = self._offset + self._skipped + start if start else self._offset
            if at > self._after:
                before = lines_before(text, start)
                missing = CONTEXT_LINES - len(before)
                after = lines_from(text, text.find(b"\n", start) + 1 or len(text))
                if len(after) < CONTEXT_LINES:
                    self._short.append(len(self._hits))
                hit = SearchHit(
                    self._key,
                    at,
                    line,
                    _excerpt(text, start, SHOWN_BYTES),
                    before=(*(self._tail[-missing:] if missing else ()), *before),
                    after=tuple(after),
                )
                self._hits.append(hit)
        self._offset += self._skipped + len(text)
        self._skipped = 0
        self._is_skipped_match = False
        self._line += text.count(b"\n")
        self._tail = (self._tail + lines_before(text, len(text)))[-CONTEXT_LINES:]

    def _complete(self, text: bytes) -> None:
        """Add trailing context from `text` to the hits at the end of the previous part."""
        following = lines_from(text, 0)
        for index in self._short:
            hit = self._hits[index]
            after = (*hit.after, *following)[:CONTEXT_LINES]
            self._hits[index] = msgspec.structs.replace(hit, after=after)
        self._short = []


def lines_before(text: bytes, end: int) -> list[str]:
    """Return the truncated context lines before the line that starts at `end`."""
    found: list[str] = []
    while end > 0 and len(found) < CONTEXT_LINES:
        begin = text.rfind(b"\n", 0, end - 1) + 1
        found.insert(0, _excerpt(text, begin, CONTEXT_BYTES))
        end = begin
    return found


def lines_from(text: bytes, at: int) -> list[str]:
    """Return the truncated context lines that start at `at`."""
    found: list[str] = []
    while at < len(text) and len(found) < CONTEXT_LINES:
        found.append(_excerpt(text, at, CONTEXT_BYTES))
        at = text.find(b"\n", at) + 1 or len(text)
    return found


def _excerpt(text: bytes, start: int, bytes_max: int) -> str:
    """Return the beginning of the line at `start`; for a progress bar, of its last state."""
    end = text.find(b"\n", start)
    line = drawn = text[start:end] if end >= 0 else text[start:]
    if len(line) > DRAWN_BYTES:
        update = line.find(b"\r", len(line) - DRAWN_BYTES)
        drawn = line[update:] if update >= 0 else b""
    if is_redrawn(drawn):
        line = plain_text(drawn).encode()
    if len(line) > bytes_max:
        line = line[: cut_before(line, bytes_max)]
    return line.decode(errors="replace")


def lines_with(wanted: bytes, text: bytes) -> list[int]:
    """Return the start offsets of the lines that contain `wanted`."""
    starts: list[int] = []
    at = text.find(wanted)
    while at >= 0 and len(starts) < regex_worker.HITS_MAX:
        starts.append(text.rfind(b"\n", 0, at) + 1)
        end = text.find(b"\n", at)
        if end < 0:
            break
        at = text.find(wanted, end + 1)
    return starts


class _Worker:
    """A process that matches a regular expression."""

    def __init__(self, process: Process) -> None:
        self._process = process

    @classmethod
    async def start(cls, pattern: bytes) -> "_Worker":
        path = str(Path(regex_worker.__file__))
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-I", "-S", path, stdin=PIPE, stdout=PIPE, stderr=DEVNULL
        )
        worker = cls(process)
        worker._send(pattern)
        return worker

    def _send(self, data: bytes) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(_SIZE.pack(len(data)) + data)

    async def match(self, text: bytes) -> list[int]:
        """Return the start offsets of the matching lines. Raises _TooSlowError."""
        assert self._process.stdout is not None
        try:
            async with asyncio.timeout(PATIENCE_SECONDS):
                self._send(text)
                (size,) = _SIZE.unpack(await self._process.stdout.readexactly(_SIZE.size))
                answer = await self._process.stdout.readexactly(size)
        except (TimeoutError, asyncio.IncompleteReadError, ConnectionError) as error:
            raise _TooSlowError from error
        return [start for (start,) in _SIZE.iter_unpack(answer)]

    async def stop(self) -> None:
        with suppress(ProcessLookupError):
            self._process.kill()
        await self._process.wait()
