"""The window of log lines that a page shows: the tail, or the lines at a position or match."""

import asyncio
from collections import Counter, deque
from contextlib import aclosing
from itertools import islice
from typing import Final, NamedTuple

from croncord.errors import NotFound, StoreError, Unreachable
from croncord.text.error_line import last_line
from croncord.web.log_reader import Output
from croncord.web.pages.runs.error_lines import error_line_number
from croncord.web.pages.runs.log_lines import Line, OutputLines, html_of

WINDOW_LINES: Final = 2000
HITS_MAX: Final = 10_000
COUNTED_BYTES_MAX: Final = 16 * 1024 * 1024
"""For larger logs, the tail is read without counting lines, so it has no line numbers."""
_ABOVE_HIT: Final = 3
_ABOVE_ERROR: Final = 15
_BRIEF_LINES: Final = 50
_TAKE: Final = 5000


class WindowQuery(NamedTuple):
    """The part of the logs that the URL selects."""

    first: int = 0
    """First line to show, or 0 for the tail."""
    find: str = ""
    hit: int = 1
    """Number of the match to show, from 1."""
    at: int = -1
    """Byte offset of the line to show, as returned by the log search, or -1."""
    stream: str = ""
    """The stream that `at` refers to, or empty for stdout and stderr combined."""
    lines: int = WINDOW_LINES
    """Maximum number of lines."""
    is_error: bool = False
    """Whether to show the last error line."""


class Find(NamedTuple):
    """The result of a search in one log."""

    hits: int
    is_more: bool
    at: int
    """Number of the match that is shown, from 1, or 0 if there is none."""
    line: int


class Window(NamedTuple):
    """A range of log lines, rendered as HTML."""

    html: str
    unfinished: str
    place: str
    """Position from which the live stream continues."""
    first: int
    """Number of the first line shown, or 0 if the lines were not counted."""
    last: int
    is_end: bool
    """Whether these are the last lines."""
    progress: int | None
    trouble: str
    """Error message if the logs cannot be read, otherwise empty."""
    find: Find | None

    @property
    def is_all(self) -> bool:
        """Whether the window contains the whole log."""
        return self.is_end and self.first == 1

    @property
    def earlier(self) -> int:
        """First line of the previous window, or 0 if there is none."""
        return max(1, self.first - WINDOW_LINES) if self.first > 1 else 0


class _Reading(NamedTuple):
    """The lines of a `Window` before they are rendered."""

    reader: OutputLines
    lines: deque[Line]
    is_end: bool
    trouble: str


def parse_window_query(query: dict[str, str]) -> WindowQuery:
    """Parse `?first=120`, `?find=error&hit=2` or `?at=4096`. Invalid numbers are ignored."""
    first = _number(query.get("first", ""))
    at = _number(query["at"]) if "at" in query else -1
    find, hit = query.get("find", "")[:200], max(1, _number(query.get("hit", "")))
    lines = _number(query.get("lines", "")) or WINDOW_LINES
    stream = query.get("stream", "")
    return WindowQuery(first, find, hit, at, stream, min(lines, WINDOW_LINES), "error" in query)


async def read_window(output: Output, wanted: WindowQuery, *, is_brief: bool = False) -> Window:
    """Read the selected lines. A search scans the whole log.

    With `is_brief`, read only the last few lines, for a page that already has the others.
    """
    find, marked = (None, 0) if is_brief else await _look_for(output, wanted)
    if marked:
        above = _ABOVE_ERROR if wanted.is_error else _ABOVE_HIT
        wanted = wanted._replace(first=max(1, marked - above))
    reader, lines, is_end, trouble = await _read_lines(output, wanted, is_brief=is_brief)
    is_past_the_end = wanted.first and not (lines or trouble or marked)
    if is_past_the_end:  # such as `?first=500` for a log of 100 lines
        return await read_window(output, WindowQuery())
    unfinished = reader.unfinished() if is_end else []
    return Window(
        html=html_of(lines, wanted.find, marked),
        unfinished=html_of(unfinished, wanted.find),
        place=reader.place,
        first=lines[0].number if lines else 1,
        last=lines[-1].number if lines else 0,
        is_end=is_end,
        progress=_last_progress([*lines, *unfinished]) if is_end else None,
        trouble=trouble,
        find=find,
    )


async def read_last_lines(output: Output, count: int) -> str:
    """Return the last lines as plain text, without commands such as `::progress`."""
    reader, lines, _, trouble = await _read_lines(output, WindowQuery(), is_brief=True)
    texts = (last_line(it.text) for it in reversed([*lines, *reader.unfinished()]))
    newest = [*islice(filter(None, texts), count)]
    return "\n".join(reversed(newest)) or trouble


async def _read_lines(output: Output, wanted: WindowQuery, *, is_brief: bool) -> _Reading:
    """Read from line `wanted.first`, or else the tail. An error keeps the lines read so far."""
    lines: deque[Line] = deque(maxlen=None if wanted.first else WINDOW_LINES)
    reader, trouble, is_end = OutputLines(), "", True
    try:
        is_large = output.run.log.bytes > COUNTED_BYTES_MAX
        if is_brief or (is_large and not wanted.first):
            tail = _BRIEF_LINES if is_brief else WINDOW_LINES
            reader = OutputLines(str(await output.tail_offset(tail)))
        async with aclosing(output.chunks(reader.offset, system=True)) as chunks:
            async for chunk in chunks:
                reader.feed(chunk)
                while taken := reader.take(_lines_to_take(wanted, reader)):
                    if taken[0].number < wanted.first:
                        taken = [line for line in taken if line.number >= wanted.first]
                    lines += taken
                await asyncio.sleep(0)  # do not block the event loop on a long log
                if wanted.first and len(lines) >= wanted.lines:
                    is_end = False
                    break
    except (NotFound, Unreachable, StoreError) as error:
        trouble = error.message
    return _Reading(reader, lines, is_end, trouble)


def _last_progress(lines: list[Line]) -> int | None:
    for line in reversed(lines):
        if line.progress is not None:
            return line.progress
    return None


async def _look_for(output: Output, wanted: WindowQuery) -> tuple[Find | None, int]:
    """Return the search result and the line to highlight (0 for none)."""
    if wanted.find:
        find = await _find(output, wanted)
        return find, find.line if find.at else 0
    if wanted.at >= 0 and not wanted.first:
        return None, await _line_at(output, wanted)
    if wanted.is_error:
        return None, await error_line_number(output)
    return None, 0


def _lines_to_take(wanted: WindowQuery, reader: OutputLines) -> int:
    """Return how many lines to take so that the reader stops at the end of the window."""
    if not wanted.first or reader.count is None:
        return _TAKE
    return max(0, min(_TAKE, wanted.first - 1 + wanted.lines - reader.count))


async def _line_at(output: Output, wanted: WindowQuery) -> int:
    """Return the number of the line that contains byte `wanted.at`, or 0.

    The log search counts bytes in arrival order, but lines of two streams are numbered in the order
    in which they end. So this first finds the byte's offset in its own stream.
    """
    streams = (wanted.stream,) if wanted.stream else ("stdout", "stderr")
    passed, fed = 0, Counter[str]()
    target: tuple[str, int] | None = None
    reader = OutputLines()
    try:
        async with aclosing(output.chunks(system=True)) as chunks:
            async for chunk in chunks:
                name, size = chunk.stream, len(chunk.data)
                if name in streams:
                    if target is None and passed + size > wanted.at:
                        target = (name, fed[name] + wanted.at - passed)
                    passed += size
                fed[name] += size
                reader.feed(chunk)
                while taken := reader.take(_TAKE):
                    for line in taken:
                        if target and line.stream == target[0] and line.end > target[1]:
                            return line.number
                await asyncio.sleep(0)
    except (NotFound, Unreachable, StoreError):
        pass  # `read_window` gets the same error and reports it
    return 0


async def _find(output: Output, wanted: WindowQuery) -> Find:
    """Count the lines that contain the text, ignoring case, and find the one to show."""
    needle, reader = wanted.find.casefold(), OutputLines()
    numbers: list[int] = []
    try:
        async with aclosing(output.chunks(system=True)) as chunks:
            async for chunk in chunks:
                reader.feed(chunk)
                while taken := reader.take(_TAKE):
                    numbers += [line.number for line in taken if needle in line.text.casefold()]
                await asyncio.sleep(0)
                if len(numbers) >= HITS_MAX:
                    break
    except (NotFound, Unreachable, StoreError):
        pass  # `read_window` gets the same error and reports it
    following = (reader.count or 0) + 1
    numbers += [following for line in reader.unfinished() if needle in line.text.casefold()]
    at = min(wanted.hit, len(numbers))
    return Find(len(numbers), len(numbers) >= HITS_MAX, at, numbers[at - 1] if at else 0)


def _number(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else 0
