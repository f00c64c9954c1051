"""The window of log rows that a page shows: the tail, or the rows at a position or match."""

from collections import deque
from collections.abc import Callable
from contextlib import aclosing, suppress
from itertools import islice
from typing import Final, NamedTuple

from croncord.errors import NotFound, StoreError, Unreachable
from croncord.protocol.ports import LogChunk
from croncord.text.error_line import last_line
from croncord.web.log_reader import Output
from croncord.web.pages.runs.log_lines import Line, OutputLines, html_of
from croncord.web.pages.runs.log_rows import Find, MaySkip, error_row, find_text, read_rows, row_at

WINDOW_ROWS: Final = 2000
WINDOW_BYTES: Final = 512 * 1024
COUNTED_BYTES_MAX: Final = 16 * 1024 * 1024
"""For larger logs, the tail is read without counting lines, so it has no line numbers."""
_ABOVE_HIT: Final = 3
_ABOVE_ERROR: Final = 15
_BRIEF_LINES: Final = 50
_READ_ERRORS: Final = (NotFound, Unreachable, StoreError)


class WindowQuery(NamedTuple):
    """The part of the logs that the URL selects. Without a position, that is the tail."""

    first: int = 0
    """First line to show."""
    row: int = 0
    """First row to show, which can be within a long line."""
    before: int = 0
    """The row that follows the last one to show."""
    find: str = ""
    hit: int = 1
    """Number of the match to show, from 1."""
    at: int = -1
    """Byte offset of the line to show, as returned by the log search, or -1."""
    stream: str = ""
    """The stream that `at` refers to, or empty for stdout and stderr combined."""
    is_error: bool = False
    """Whether to show the last error line."""

    @property
    def has_start(self) -> bool:
        return bool(self.first or self.row)


class Window(NamedTuple):
    """A range of log rows, rendered as HTML."""

    html: str
    unfinished: str
    place: str
    """Position from which the live stream continues."""
    first: int
    """Number of the first line shown, or 0 if the lines were not counted."""
    last: int
    first_row: int
    """0 if the rows were not counted."""
    last_row: int
    is_end: bool
    """Whether these are the last lines."""
    progress: int | None
    trouble: str
    """Error message if the logs cannot be read, otherwise empty."""
    find: Find | None

    @property
    def is_all(self) -> bool:
        """Whether the window contains the whole log."""
        return self.is_end and self.first_row == 1


class _Rows:
    """Consecutive rows within the limits of a window."""

    def __init__(self) -> None:
        self.lines: deque[Line] = deque()
        self._bytes = 0

    def has_room_for(self, line: Line) -> bool:
        return len(self.lines) < WINDOW_ROWS and self._bytes + len(line.data) <= WINDOW_BYTES

    def add(self, line: Line) -> None:
        """Add a row, and drop the first ones that do not fit or that skipped rows follow."""
        follows_skip = bool(self.lines) and self.lines[-1].row + 1 != line.row
        while self.lines and (follows_skip or not self.has_room_for(line)):
            self._bytes -= len(self.lines.popleft().data)
        self.lines.append(line)
        self._bytes += len(line.data)


class _Reading(NamedTuple):
    """The rows of a `Window` before they are rendered."""

    reader: OutputLines
    lines: deque[Line]
    is_end: bool
    trouble: str


def parse_window_query(query: dict[str, str]) -> WindowQuery:
    """Parse `?first=120`, `?find=error&hit=2` or `?at=4096`. Invalid numbers are ignored."""
    return WindowQuery(
        first=_number(query.get("first", "")),
        row=_number(query.get("row", "")),
        before=_number(query.get("before", "")),
        find=query.get("find", "")[:200],
        hit=max(1, _number(query.get("hit", ""))),
        at=_number(query["at"]) if "at" in query else -1,
        stream=query.get("stream", ""),
        is_error="error" in query,
    )


async def read_window(output: Output, wanted: WindowQuery, *, is_brief: bool = False) -> Window:
    """Read the selected rows. A search scans the whole log.

    With `is_brief`, read only the last few lines, for a page that already has the others.
    """
    find = None
    marked = 0
    if is_brief:
        reading = await _read_end(output, _BRIEF_LINES, is_counted=False)
    else:
        with suppress(*_READ_ERRORS):  # reading the window gets the same error and reports it
            find, marked = await _look_for(output, wanted)
        reading = await _read_selected(output, wanted, marked)
    reader, lines, is_end, trouble = reading
    unfinished = reader.unfinished() if is_end else []
    first_row = lines[0].row if lines else 1
    return Window(
        html=html_of(lines, wanted.find, marked),
        unfinished=html_of(unfinished, wanted.find),
        place=reader.place,
        first=lines[0].number if lines else 1,
        last=lines[-1].number if lines else 0,
        first_row=0 if reader.count is None else first_row,
        last_row=lines[-1].row if lines else 0,
        is_end=is_end,
        progress=_last_progress([*lines, *unfinished]) if is_end else None,
        trouble=trouble,
        find=find,
    )


async def read_last_lines(output: Output, count: int) -> str:
    """Return the last lines as plain text, without commands such as `::progress`."""
    reader, lines, _, trouble = await _read_end(output, _BRIEF_LINES, is_counted=False)
    texts = (last_line(it.text) for it in reversed([*lines, *reader.unfinished()]))
    newest = [*islice(filter(None, texts), count)]
    return "\n".join(reversed(newest)) or trouble


async def _look_for(output: Output, wanted: WindowQuery) -> tuple[Find | None, int]:
    """Return the search result and the row to highlight (0 for none)."""
    if wanted.find:
        find = await find_text(output, wanted.find, wanted.hit)
        return find, find.row
    if wanted.at >= 0 and not wanted.has_start:
        return None, await row_at(output, wanted.at, wanted.stream)
    if wanted.is_error:
        return None, await error_row(output)
    return None, 0


async def _read_selected(output: Output, wanted: WindowQuery, marked: int) -> _Reading:
    if marked:
        above = _ABOVE_ERROR if wanted.is_error else _ABOVE_HIT
        return await _read_from(output, row=max(1, marked - above))
    if wanted.has_start:
        reading = await _read_from(output, line=wanted.first, row=wanted.row)
        if reading.lines or reading.trouble:  # and not `?first=500` for a log of 100 lines
            return reading
    elif wanted.before > 1:
        return await _read_before(output, wanted.before)
    is_counted = output.run.log.bytes <= COUNTED_BYTES_MAX
    return await _read_end(output, WINDOW_ROWS, is_counted=is_counted)


async def _read_from(output: Output, *, line: int = 0, row: int = 0) -> _Reading:
    reader = OutputLines()

    def may_skip(_chunk: LogChunk, lines: bytes) -> bool:
        count = lines.count(b"\n")
        return (reader.count or 0) + count < line or reader.rows + count < row

    def is_past(rows: _Rows, it: Line) -> bool:
        return not rows.has_room_for(it)

    return await _read(
        output, reader, may_skip, lambda it: it.number >= line and it.row >= row, is_past
    )


async def _read_before(output: Output, row: int) -> _Reading:
    reader = OutputLines()

    def may_skip(_chunk: LogChunk, lines: bytes) -> bool:
        return reader.rows + lines.count(b"\n") < row - WINDOW_ROWS

    return await _read(output, reader, may_skip, is_past=lambda _, it: it.row >= row)


async def _read_end(output: Output, lines: int, *, is_counted: bool) -> _Reading:
    try:
        start = await output.tail_offset(lines)
    except _READ_ERRORS as error:
        return _Reading(OutputLines(), deque(), is_end=True, trouble=error.message)
    reader = OutputLines("0" if is_counted else str(start))
    return await _read(output, reader, lambda chunk, _: chunk.next_offset <= start)


async def _read(
    output: Output,
    reader: OutputLines,
    may_skip: MaySkip,
    is_wanted: Callable[[Line], bool] = lambda _: True,
    is_past: Callable[[_Rows, Line], bool] = lambda *_: False,
) -> _Reading:
    """Read until a row is past the window. An error keeps the rows read so far."""
    rows = _Rows()
    chunks = output.chunks(reader.offset, system=True)
    try:
        async with aclosing(read_rows(chunks, reader, may_skip)) as lines:
            async for line in lines:
                if is_past(rows, line):
                    return _Reading(reader, rows.lines, is_end=False, trouble="")
                if is_wanted(line):
                    rows.add(line)
    except _READ_ERRORS as error:
        return _Reading(reader, rows.lines, is_end=True, trouble=error.message)
    return _Reading(reader, rows.lines, is_end=True, trouble="")


def _last_progress(lines: list[Line]) -> int | None:
    for line in reversed(lines):
        if line.progress is not None:
            return line.progress
    return None


def _number(text: str) -> int:
    return int(text) if text.isascii() and text.isdigit() and len(text) < 10 else 0
