"""Splits log chunks into HTML lines, resumable after any line. No I/O.

Chunks of both streams are interleaved and can end anywhere. A position (`place`) such as
`4096-o17-e80` means: read from offset 4096, then skip the first 17 bytes of stdout and the first 80
of stderr, which were already emitted. Counting per stream from the start of a chunk works even if
the store groups the bytes differently on the next read. A suffix `-n12` means that 12 lines precede
the position, so that line numbers continue.
"""

import re
from collections import deque
from collections.abc import Iterable
from typing import Final, NamedTuple

from croncord.protocol.ports import LogChunk
from croncord.text.ansi import line_html, plain_text

LINE_BYTES_MAX: Final = 8192
"""Longer lines are split, so that binary logs cannot freeze the page."""
HELD_CHUNKS_MAX: Final = 4096
"""An unterminated line is emitted as it is after this many chunks."""

_PLACE = re.compile(r"(\d{1,18})((?:-[oey]\d{1,18})*)(?:-n(\d{1,12}))?")
_LETTERS: Final = {"o": "stdout", "e": "stderr", "y": "system"}
_CLASSES: Final = {"stderr": "e", "system": "y"}
_PERCENT = r"(\d{1,3})(?:\.\d+)?"
_PROGRESS = re.compile(rf"::progress\s+{_PERCENT}\s*%?|\s*{_PERCENT}\s?%\s*", re.ASCII)


class Line(NamedTuple):
    """One log line, converted to HTML only when it is shown."""

    number: int
    """1-based, or 0 if the preceding lines were not counted."""
    stream: str
    data: bytes
    after: str = ""
    """Time since the start, such as `1:02.5`. Empty if equal to that of the previous line."""

    def html(self, *, is_hit: bool = False) -> str:
        """Return the line as HTML with a linked line number, highlighted if `is_hit`."""
        return _wrapped(self, is_hit=is_hit)

    @property
    def size(self) -> int:
        """Number of bytes in the stream, including the newline unless the line was split."""
        return len(self.data) + (len(self.data) < LINE_BYTES_MAX)

    @property
    def text(self) -> str:
        """The text without color codes."""
        return plain_text(self.data)

    @property
    def progress(self) -> int | None:
        """The percentage, if the line is only `::progress 40` or `40%`."""
        if len(self.data) > 40:
            return None
        match = _PROGRESS.fullmatch(self.text)
        return min(100, int(match[1] or match[2])) if match else None


class _Held(NamedTuple):
    """A chunk that has bytes not yet emitted as lines, or that follows such a chunk."""

    offset: int
    stream: str
    size: int


class OutputLines:
    """Incremental splitter of log chunks into lines."""

    def __init__(self, place: str = "0") -> None:
        """Resume at an earlier `place`. An invalid value means the start."""
        match = _PLACE.fullmatch(place)
        self.offset = int(match[1]) if match else 0
        """Offset from which to read."""
        self.count = 0 if self.offset == 0 and not (match and match[2]) else None
        """Number of lines emitted since the start of the logs, or None if unknown."""
        if match and match[3]:
            self.count = int(match[3])
        emitted = re.findall(r"([oey])(\d+)", match[2]) if match else []
        self._emitted = dict.fromkeys(_LETTERS.values(), 0)
        self._emitted |= {_LETTERS[letter]: int(count) for letter, count in emitted}
        self._skip = dict(self._emitted)
        self._fed = dict.fromkeys(_LETTERS.values(), 0)
        self._held: deque[_Held] = deque()
        self._rest: dict[str, bytes] = {}
        self._chunk: LogChunk | None = None
        self._used = 0
        self._emitted_at = -1

    @property
    def place(self) -> str:
        """Position from which to resume without losing or repeating a line."""
        counts = [f"-{letter}{self._emitted[name]}" for letter, name in _LETTERS.items()]
        emitted = "".join(c for c in counts if not c.endswith(("o0", "e0", "y0")))
        return f"{self.offset}{emitted}" + (f"-n{self.count}" if self.count else "")

    def feed(self, chunk: LogChunk) -> None:
        """Add a chunk. `take` must have consumed the previous one."""
        skip = min(self._skip[chunk.stream], len(chunk.data))
        self._skip[chunk.stream] -= skip
        self._held.append(_Held(chunk.offset, chunk.stream, len(chunk.data)))
        self._chunk, self._used = chunk, skip

    def take(self, limit: int) -> list[Line]:
        """Return up to `limit` complete lines, fewer if the chunk is consumed."""
        chunk = self._chunk
        lines: list[Line] = []
        while chunk is not None and len(lines) < limit:
            line = self._line(chunk)
            if line is None:
                self._use_up(chunk, lines)
                break
            lines.append(line)
        return lines

    def _line(self, chunk: LogChunk) -> Line | None:
        """Return the next line of the chunk, or None if no more lines end in it."""
        name, data = chunk.stream, chunk.data
        rest = self._rest.get(name, b"")
        stop = self._used + LINE_BYTES_MAX - len(rest)
        end = data.find(b"\n", self._used, stop)
        if end < 0 and len(data) < stop:
            return None
        piece = data[self._used : end if end >= 0 else stop]
        self._used = end + 1 if end >= 0 else stop
        self._rest.pop(name, None)
        self._emitted[name] = self._fed[name] + self._used
        is_new = name != "system" and chunk.milliseconds != self._emitted_at
        after = run_clock(chunk.milliseconds) if is_new else ""
        self._emitted_at = chunk.milliseconds
        return self._numbered(name, rest + piece, after)

    def _numbered(self, stream: str, data: bytes, after: str = "") -> Line:
        if self.count is None:
            return Line(0, stream, data)
        self.count += 1
        return Line(self.count, stream, data, after)

    def _use_up(self, chunk: LogChunk, lines: list[Line]) -> None:
        name = chunk.stream
        unfinished = chunk.data[self._used :]
        if unfinished:
            self._rest[name] = self._rest.get(name, b"") + unfinished
        self._fed[name] += len(chunk.data)
        self._chunk = None
        if len(self._held) > HELD_CHUNKS_MAX:
            lines += [self._numbered(name, rest) for name, rest in self._rest.items()]
            self._emitted = dict(self._fed)
            self._rest.clear()
        while self._held and self._emitted[self._held[0].stream] >= self._held[0].size:
            emitted = self._held.popleft()
            self._emitted[emitted.stream] -= emitted.size
            self._fed[emitted.stream] -= emitted.size
        self.offset = self._held[0].offset if self._held else chunk.next_offset

    def unfinished(self) -> list[Line]:
        """Return the unterminated lines as they are now."""
        return [Line(0, name, rest) for name, rest in self._rest.items()]


def run_clock(milliseconds: int) -> str:
    """Format the time since a run's start to a tenth of a second: `0:07.2`, `1:02:03.4`."""
    minutes, rest = divmod(milliseconds // 100, 600)
    hours, minutes = divmod(minutes, 60)
    clock = f"{hours}:{minutes:02}" if hours else str(minutes)
    return f"{clock}:{rest // 10:02}.{rest % 10}"


def html_of(lines: Iterable[Line]) -> str:
    return "".join(line.html() for line in lines)


def _wrapped(line: Line, *, is_hit: bool) -> str:
    html, number = line_html(line.data), line.number
    if number:
        # Not in the tab order: keyboard users can reach a line by URL or by search.
        after = f" data-after={line.after}" if line.after else ""
        link = f"<a id=L{number} href=#L{number} tabindex=-1 aria-hidden=true{after}>{number}</a>"
        html = f"{link}{html}"
    classes = [_CLASSES.get(line.stream, ""), "hit" if is_hit else ""]
    tone = " ".join(filter(None, classes))
    return f'<span class="{tone}">{html}\n</span>' if tone else f"{html}\n"
