"""What a run record says about an attempt: the end of its log, its error and its execution context."""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any, Final, Literal

from croncord.domain.runs.record import Execution
from croncord.node.shim import rundir
from croncord.node.shim.order import Order
from croncord.node.shim.spawn import FALLBACK_NOTE, fallback_directory
from croncord.protocol.log_frames import STDERR, STDOUT, Frame, LogText, shown
from croncord.text.error_line import LogLine, choose_error, plain_line

LINES: Final = 10
CHARACTERS: Final = 2000
_EXCERPT_BYTES: Final = 4 * (CHARACTERS + 1)
"""A UTF-8 character has at most four bytes, and the first character may be cut."""
SEARCHED_BYTES: Final = 128 * 1024
SEARCHED_LINES: Final = 2000
"""Per stream. Java prints 1,024 frames below its error."""
_PIECES_MAX: Final = 500


class _StreamEnd:
    """The last bytes of one stream, in numbered pieces that give their order among both streams."""

    def __init__(self) -> None:
        self.pieces: deque[tuple[int, bytearray]] = deque()
        self._size = 0

    def add(self, number: int, data: bytes) -> None:
        if not self.pieces or self.pieces[-1][0] != number:
            self.pieces.append((number, bytearray()))
        self.pieces[-1][1].extend(data)
        self._size += len(data)
        if len(self.pieces) > _PIECES_MAX:
            self._size -= len(self.pieces.popleft()[1])
        while (surplus := self._size - SEARCHED_BYTES) > 0:
            first = self.pieces[0][1]
            self._size -= min(surplus, len(first))
            del first[:surplus]
            if not first:
                self.pieces.popleft()

    def end_line(self) -> None:
        if self.pieces and not self.pieces[-1][1].endswith(b"\n"):
            self.add(self.pieces[-1][0], b"\n")

    def lines(self) -> Iterator[tuple[int, str]]:
        """Yield each line with the number of the piece in which it ends."""
        unfinished = b""
        for number, data in self.pieces:
            *lines, unfinished = (unfinished + data).split(b"\n")
            for line in lines[-SEARCHED_LINES:]:
                yield number, line.decode(errors="replace")
        if unfinished:
            yield self.pieces[-1][0], unfinished.decode(errors="replace")


class LogEnd:
    """The end of an attempt's log. Feed it every frame in order; the shim has masked them."""

    def __init__(self) -> None:
        self._excerpt = bytearray()
        self._text = LogText()
        self._streams = {STDOUT: _StreamEnd(), STDERR: _StreamEnd()}
        self._last_stream = self._piece = 0
        self.is_held_back = False
        """Whether the shim has yet to write the end of the output."""

    def feed(self, frames: Sequence[Frame]) -> None:
        for stream, group in groupby(frames, lambda it: it.stream):
            if stream in self._streams:
                self._add_output(stream, b"".join(it.payload for it in group))
                continue
            for frame in group:
                self._add_message(frame)
        del self._excerpt[:-_EXCERPT_BYTES]

    def _add_output(self, stream: int, data: bytes) -> None:
        if stream != self._last_stream:
            self._last_stream = stream
            self._piece += 1
        self._streams[stream].add(self._piece, data)
        self._excerpt += self._text.add(data, is_marker=False)
        self.is_held_back = False

    def _add_message(self, frame: Frame) -> None:
        if frame.is_preview:
            self.is_held_back = True
            return
        if frame.is_gap:
            self.is_held_back = False
            for end in self._streams.values():
                end.end_line()
        self._excerpt += self._text.add(shown(frame), is_marker=frame.is_gap)

    def excerpt(self) -> str:
        lines = self._excerpt.decode(errors="replace").splitlines()[-LINES:]
        return "\n".join(lines)[-CHARACTERS:]

    def error(self, result: dict[str, Any]) -> str:
        """Return the line that explains the shim's result. A long log takes tens of milliseconds."""
        if result["outcome"] != "exited":
            # A timeout or limit ended the script, so an earlier error is not the cause.
            return choose_error(self._lines()[-LINES:])
        return choose_error(self._lines())

    def _lines(self) -> list[LogLine]:
        numbered = [
            (number, LogLine(text, stream == STDERR))
            for stream, end in self._streams.items()
            for number, text in deque(end.lines(), SEARCHED_LINES)
        ]
        return [line for _, line in sorted(numbered, key=lambda it: it[0])]


def found_line(result: dict[str, Any], kind: Literal["failure", "warning"]) -> str:
    """Return the line in which the shim found one of the job's texts; empty if there is none."""
    return plain_line(result.get("found_lines", {}).get(kind, "")).lstrip()


def execution_of(order: Order, result: dict[str, Any]) -> Execution | None:
    """Return None if the attempt ended before it had a launch spec."""
    if "argv" not in order:
        return None
    *interpreter, script = order["argv"]
    if not interpreter or not script.endswith(f"/{rundir.SCRIPT}"):  # `container.command`
        interpreter = order["argv"][:1]
    directory = order.get("directory", "")  # a stored order for a container can lack it
    return Execution(
        user=order.get("user", ""),
        directory=fallback_directory(order) if FALLBACK_NOTE in result["detail"] else directory,
        interpreter=" ".join(interpreter),
        path=order["environment"].get("PATH", ""),
    ).bounded()
