"""Splits log chunks into HTML lines, resumable after any line. No I/O.

Chunks of both streams are interleaved and can end anywhere. A position (`place`) such as
`4096-o17-e80` means: read from offset 4096, then skip the first 17 bytes of stdout and the first 80
of stderr, which were already emitted. Counting per stream from the start of a chunk works even if
the store groups the bytes differently on the next read. A suffix `-n12` means that 12 lines precede
the position, so that line numbers continue. An unterminated line is read again from its start. A
suffix `-s9000` means that it was already shown up to offset 9000. A suffix `-co` means that
stdout is within a line that was split.

Lines have the numbers that they have in the downloaded log. So the further rows of a long line and
the node's messages have none.
"""

import re
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from msgspec.structs import replace

from croncord.protocol.ports import LogChunk
from croncord.text.ansi import condensed, is_redrawn, line_html, plain_text
from croncord.text.cuts import cut_before, first_character, without_open_end

LINE_BYTES_MAX: Final = 8192
"""Longer lines are split, so that binary logs cannot freeze the page. Overwritten text does not
count."""

_PLACE = re.compile(
    r"(\d{1,18})((?:-[oey]\d{1,18})*)(?:-n(\d{1,12}))?(?:-s(\d{1,18}))?(?:-c([oey]{1,3}))?"
)
_LETTERS: Final = {"o": "stdout", "e": "stderr", "y": "system"}
_CLASSES: Final = {"stderr": "e", "system": "y"}
_PERCENT = r"(\d{1,3})(?:\.\d+)?"
_PROGRESS = re.compile(rf"::progress\s+{_PERCENT}\s*%?|\s*{_PERCENT}\s?%\s*", re.ASCII)


class Line(NamedTuple):
    """One row of the log, converted to HTML only when it is shown."""

    number: int
    """Of the line that it belongs to. 1-based, or 0 if the preceding lines were not counted."""
    stream: str
    data: bytes
    """What a terminal needs to draw the line; overwritten text may be missing."""
    after: str = ""
    """Time since the start, such as `1:02.5`. Empty if equal to that of the previous line."""
    end: int = 0
    """Number of bytes of the stream that the reader has read up to the end of the line."""
    row: int = 0
    """1-based position among the rows that the reader has passed."""
    shows_number: bool = True

    def html(self, *, is_hit: bool = False) -> str:
        """Return the line as HTML with a linked line number, highlighted if `is_hit`."""
        return _wrapped(self, is_hit=is_hit)

    @property
    def text(self) -> str:
        """The text without color codes."""
        return plain_text(self.data)

    @property
    def progress(self) -> int | None:
        """The percentage, if the line is only `::progress 40` or `40%`."""
        if b"%" not in self.data and b"::progress" not in self.data:
            return None
        match = _PROGRESS.fullmatch(self.text)
        return min(100, int(match[1] or match[2])) if match else None


class _ChunkStart(NamedTuple):
    offset: int
    fed: dict[str, int]
    """Number of bytes before the chunk, by stream."""


class OutputLines:
    """Incremental splitter of log chunks into lines. It holds at most one line per stream."""

    def __init__(self, place: str = "0") -> None:
        """Resume at an earlier `place`. An invalid value means the start."""
        match = _PLACE.fullmatch(place)
        offset = int(match[1]) if match else 0
        self.count = 0 if offset == 0 and not (match and match[2]) else None
        """Number of lines emitted since the start of the logs, or None if unknown."""
        if match and match[3]:
            self.count = int(match[3])
        self.rows = 0
        """Number of rows emitted by this reader."""
        self._split_streams = {_LETTERS[it] for it in match[5] or ""} if match else set()
        self._preview = b""
        self._has_gap = False
        self._shown_offset = int(match[4]) if match and match[4] else 0
        emitted = re.findall(r"([oey])(\d+)", match[2]) if match else []
        self._emitted = dict.fromkeys(_LETTERS.values(), 0)
        self._emitted |= {_LETTERS[letter]: int(count) for letter, count in emitted}
        self._next = _ChunkStart(offset, dict.fromkeys(_LETTERS.values(), 0))
        """The start of the chunk that is being consumed, or else of the next one."""
        self._rest: dict[str, bytes] = {}
        """The unterminated line of each stream."""
        self._rest_starts: dict[str, _ChunkStart] = {}
        self._cut_streams = set(_LETTERS.values()) if offset else set()
        """The streams whose next chunk may start inside a character."""
        self._chunk: LogChunk | None = None
        self._used = 0
        self._emitted_at = -1

    @property
    def offset(self) -> int:
        """Offset from which to read in order to resume."""
        return self._resume_at.offset

    @property
    def _resume_at(self) -> _ChunkStart:
        return min(self._rest_starts.values(), key=lambda it: it.offset, default=self._next)

    @property
    def place(self) -> str:
        """Position from which to resume without losing or repeating a line."""
        start = self._resume_at
        place = str(start.offset)
        for letter, name in _LETTERS.items():
            if emitted := self._emitted[name] - start.fed[name]:
                place += f"-{letter}{emitted}"
        if self.count is not None:
            place += f"-n{self.count}"
        if (shown := max(self._shown_offset, self._next.offset)) > start.offset:
            place += f"-s{shown}"
        if split := "".join(it for it, name in _LETTERS.items() if name in self._split_streams):
            place += f"-c{split}"
        return place

    @property
    def is_repeating(self) -> bool:
        """Whether `unfinished` is still older than what was shown before the reader resumed."""
        return self._next.offset < self._shown_offset

    @property
    def is_cut(self) -> bool:
        """Whether output is missing or held back in what was read."""
        return self._has_gap or bool(self._preview)

    def feed(self, chunk: LogChunk) -> None:
        """Add a chunk. `take` must have consumed the previous one."""
        name = chunk.stream
        if chunk.is_preview:
            self._preview = chunk.data
            self._chunk, self._next = None, self._next._replace(offset=chunk.next_offset)
            return
        if chunk.is_gap:  # `_end_at_gap` ends the open lines instead
            chunk = replace(chunk, data=chunk.data.lstrip(b"\n"))
        elif name != "system":
            self._preview = b""
        emitted = self._emitted[name] - self._next.fed[name]
        self._chunk = chunk
        self._used = max(0, min(emitted, len(chunk.data)))
        if name in self._cut_streams:
            self._cut_streams.remove(name)
            self._used = max(self._used, first_character(chunk.data))
            if name not in self._rest:
                self._emitted[name] = max(self._emitted[name], self._next.fed[name] + self._used)
        if chunk.is_gap:
            self._has_gap = True
            self._cut_streams = {"stdout", "stderr"}

    def take(self, limit: int) -> list[Line]:
        """Return up to `limit` complete lines, fewer if the chunk is consumed."""
        chunk = self._chunk
        lines: list[Line] = []
        while chunk is not None and len(lines) < limit:
            line = self._end_at_gap(chunk) or self._line(chunk)
            if line is None:
                fed = self._next.fed | {chunk.stream: self._position(chunk)}
                self._chunk = None
                self._next = _ChunkStart(chunk.next_offset, fed)
                break
            lines.append(line)
        return lines

    def skip(self, may_skip: Callable[[bytes], bool]) -> None:
        """Count the chunk's next complete lines without emitting them, if `may_skip` agrees."""
        chunk = self._chunk
        if chunk is None or chunk.stream == "system":
            return
        if chunk.stream in self._rest or chunk.stream in self._split_streams:
            return
        data = chunk.data[self._used : chunk.data.rfind(b"\n") + 1]
        if not data or not may_skip(data):
            return
        *lines, _ = data.split(b"\n")
        if max(map(len, lines)) >= LINE_BYTES_MAX:  # it may have several rows
            return
        self._used += len(data)
        self._emitted[chunk.stream] = self._position(chunk)
        self.rows += len(lines)
        if self.count is not None:
            self.count += len(lines)

    def _end_at_gap(self, chunk: LogChunk) -> Line | None:
        """Return a line that a gap has cut off, so that it is not joined to a later one."""
        if not chunk.is_gap:
            return None
        if not self._rest_starts:
            self._split_streams.clear()
            return None
        name = next(iter(self._rest_starts))
        del self._rest_starts[name]
        data = without_open_end(self._rest.pop(name))
        return self._emit(chunk, name, data, self._next.fed[name])

    def _line(self, chunk: LogChunk) -> Line | None:
        """Return the next line of the chunk, or None if no more lines end in it."""
        name = chunk.stream
        data = chunk.data
        line = self._rest.pop(name, b"")
        while True:
            start = self._used
            stop = start + LINE_BYTES_MAX - len(line)
            end = data.find(b"\n", start, stop)
            if end >= 0:
                self._used = end + 1
                self._rest_starts.pop(name, None)
                return self._emit(chunk, name, line + data[start:end], self._position(chunk))
            self._used = min(stop, len(data))
            line += data[start:stop]
            if len(line) < LINE_BYTES_MAX:
                self._hold(name, line)
                return None
            cut = cut_before(line, len(line))
            shorter = condensed(line[:cut]) if is_redrawn(line) else line
            if len(shorter) > LINE_BYTES_MAX // 2:
                return self._split(chunk, line[:cut], line[cut:])
            line = shorter + line[cut:]

    def _split(self, chunk: LogChunk, line: bytes, rest: bytes) -> Line:
        if len(rest) <= self._used:  # otherwise the rest starts in an earlier chunk
            self._rest_starts.pop(chunk.stream, None)
        self._hold(chunk.stream, rest)
        row = self._emit(chunk, chunk.stream, line, self._position(chunk) - len(rest))
        self._split_streams.add(chunk.stream)
        return row

    def _hold(self, stream: str, rest: bytes) -> None:
        if rest:
            self._rest[stream] = rest
            self._rest_starts.setdefault(stream, self._next)

    def _position(self, chunk: LogChunk) -> int:
        return self._next.fed[chunk.stream] + self._used

    def _emit(self, chunk: LogChunk, name: str, data: bytes, end: int) -> Line:
        self._emitted[name] = end
        self.rows += 1
        is_message = name == "system" and not (chunk.is_gap and end > self._next.fed[name])
        begins_line = not (is_message or name in self._split_streams)
        self._split_streams.discard(name)
        if self.count is None:
            return Line(0, name, data, "", end, self.rows)
        if not begins_line:
            return Line(max(1, self.count), name, data, "", end, self.rows, shows_number=False)
        after = ""
        if chunk.stream != "system" and chunk.milliseconds != self._emitted_at:
            self._emitted_at = chunk.milliseconds
            after = run_clock(chunk.milliseconds)
        self.count += 1
        return Line(self.count, name, data, after, end, self.rows)

    def unfinished(self) -> list[Line]:
        """Return the unterminated lines in the order in which they began, and the current preview."""
        names = [name for name in self._rest_starts if name in self._rest]
        lines = [Line(0, name, without_open_end(self._rest[name])) for name in names]
        if self._preview:
            lines += [
                Line(0, "system", it) for it in self._preview.removesuffix(b"\n").split(b"\n")
            ]
        return lines


def run_clock(milliseconds: int) -> str:
    """Format the time since a run's start to a tenth of a second: `0:07.2`, `1:02:03.4`."""
    minutes, rest = divmod(milliseconds // 100, 600)
    hours, minutes = divmod(minutes, 60)
    clock = f"{hours}:{minutes:02}" if hours else str(minutes)
    return f"{clock}:{rest // 10:02}.{rest % 10}"


def html_of(lines: Iterable[Line], find: str, row: int = 0) -> str:
    """Return the lines as HTML. Highlight that `row` and the lines that contain `find`."""
    needle = find.casefold()

    def is_hit(line: Line) -> bool:
        return 0 < row == line.row or (bool(needle) and needle in line.text.casefold())

    return "".join(line.html(is_hit=is_hit(line)) for line in lines)


def _wrapped(line: Line, *, is_hit: bool) -> str:
    html = line_html(line.data)
    number = line.number
    if number and not line.shows_number:
        html = f"<a></a>{html}"  # only the indentation
    elif number:
        # Not in the tab order: keyboard users can reach a line by URL or by search.
        after = f" data-after={line.after}" if line.after else ""
        link = f"<a id=L{number} href=#L{number} tabindex=-1 aria-hidden=true{after}>{number}</a>"
        html = f"{link}{html}"
    classes = [_CLASSES.get(line.stream, ""), "hit" if is_hit else ""]
    tone = " ".join(filter(None, classes))
    return f'<span class="{tone}">{html}\n</span>' if tone else f"{html}\n"
