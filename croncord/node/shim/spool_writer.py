"""Writes a script's log to its spool file, within the log limit and safe on a full disk.

Imported by the shim: standard library and `croncord.protocol.log_frames` only.
"""

import os
import time
from collections.abc import Iterable, Iterator
from typing import Final

from croncord.node.shim.live_preview import LogPreviews
from croncord.node.shim.order import Order, head_bytes, line_bytes, node_of
from croncord.node.shim.spawn import boottime
from croncord.node.shim.tail import Tail, write_all
from croncord.protocol.log_frames import (
    END,
    PAYLOAD_BYTES_MAX,
    PREVIEW,
    SYSTEM,
    encode_frame,
    encode_gap,
    gap_marker,
)

_HELD_BACK: Final = b"The rest of the log is held back until the run finishes.\n"


class SpoolWriter:
    """Appends log frames to a spool file.

    The *head* is written as it arrives, and ends with a whole line. The rest is held back, and as
    much of its end as the limit allows is appended by `finish`. Data in between, or that the disk
    rejects, is counted and marked with a gap frame.
    """

    def __init__(self, spool: int, order: Order) -> None:
        self._spool = spool
        self._limit = order["log_bytes"]
        self._head_bytes = head_bytes(order)
        self._line_bytes = line_bytes(order)
        self._disk_fault = f"node {node_of(order)} could not write to its disk"
        self._started = boottime()
        self._size = 0
        self.printed_bytes = 0
        self._open_lines: set[int] = set()
        """The streams that are in the middle of a line."""
        self._cut_lines: set[int] = set()
        """The streams whose current line has lost its start to a full disk."""
        self._tail: Tail | None = None
        self._previews = LogPreviews()
        self._unmarked = 0
        self._cause = ""
        """Why the unmarked bytes are missing; empty for the limit."""
        self.unwritten_marker = b""
        """The marker of a gap at the end of the log, if the disk has rejected it."""
        self.dropped_bytes = 0

    def go_on(
        self, *, started: float, size: int, room: int, missing: int, open_lines: Iterable[int]
    ) -> None:
        """Resume an existing spool of `size` bytes, with `room` bytes of the head left."""
        self._started = started
        self._size = size
        self.printed_bytes = self._head_bytes - room
        self._open_lines = set(open_lines)
        self._miss(missing, self._disk_fault)

    @property
    def room(self) -> int:
        """How many more bytes are certain to belong to the head."""
        return max(0, self._head_bytes - self.printed_bytes)

    @property
    def has_everything(self) -> bool:
        """Whether the spool has all output so far."""
        return self._tail is None and not self.dropped_bytes

    @property
    def preview_due_at(self) -> float | None:
        """Monotonic time at which the next preview is due."""
        return self._previews.due_at

    def write(self, stream: int, data: bytes) -> None:
        """Write or hold back output of any size."""
        for piece in _pieces(data):
            size = 0 if self._tail else self._count_head(stream, piece)
            if size:
                self._keep(stream, piece[:size], self._milliseconds)
            if size < len(piece):
                self._hold_back(stream, piece[size:])

    def note(self, message: bytes) -> None:
        """Write a message in the system stream, which does not count toward the limit."""
        for piece in _pieces(message):
            self._append(encode_frame(SYSTEM, piece, self._milliseconds))

    def write_preview(self) -> bool:
        """Write a preview if one is due; return whether it was written."""
        preview = self._previews.take(time.monotonic())
        return bool(preview) and self._write_preview(preview)

    def finish(self) -> None:
        """Write what was held back, and mark what is missing."""
        tail, self._tail = self._tail, None
        self._previews = LogPreviews()
        if tail is not None:
            dropped, frames = tail.cut(self._line_bytes)
            self._miss(dropped, self._disk_fault if tail.has_failed else "")
            if dropped:  # the tail begins with whole lines
                self._cut_lines.clear()
            for frame in frames:
                self._keep(frame.stream, frame.payload, frame.milliseconds)
        if not self._append_after_gap(b""):
            self.unwritten_marker = gap_marker(self._unmarked, self._cause or self._disk_fault)

    def mark_unknown_gap(self, cause: str) -> None:
        """Mark that output of an unknown size is missing."""
        self.unwritten_marker = gap_marker(None, cause)
        if self._append(encode_gap(None, self._milliseconds, cause)):
            self.unwritten_marker = b""

    def end(self, result: bytes) -> None:
        """Write the end frame. Without one, the daemon completes the log from the result."""
        if not self.unwritten_marker:
            self._append(encode_frame(END, result, self._milliseconds))

    @property
    def _milliseconds(self) -> int:
        return int((boottime() - self._started) * 1000)

    def _count_head(self, stream: int, data: bytes) -> int:
        """Count the first bytes of `data` that belong to the head, and return their number."""
        size = min(len(data), self.room)
        self._count(stream, data[:size])
        while size < len(data) and (room := self._room_for_line(stream)):
            end = data.find(b"\n", size, size + room) + 1 or min(len(data), size + room)
            self._count(stream, data[size:end])
            size = end
        return size

    def _room_for_line(self, stream: int) -> int:
        """Return how far the head may still grow, so that it ends with whole lines."""
        room = self._head_bytes + self._line_bytes - self.printed_bytes
        if stream in self._open_lines:
            return room
        # The other stream's line may never end, as that of a progress bar.
        waits_for_other = bool(self._open_lines) and room > self._line_bytes // 2
        return room if waits_for_other else 0

    def _count(self, stream: int, data: bytes) -> None:
        self.printed_bytes += len(data)
        if data.endswith(b"\n"):
            self._open_lines.discard(stream)
        elif data:
            self._open_lines.add(stream)

    def _hold_back(self, stream: int, data: bytes) -> None:
        if self._tail is None:
            self._tail = Tail(self._limit - self.printed_bytes)
            self._write_preview(_HELD_BACK)
        self._tail.push(stream, data, self._milliseconds, is_mid_line=stream in self._open_lines)
        self._count(stream, data)
        self._previews.note(data, time.monotonic())

    def _keep(self, stream: int, data: bytes, milliseconds: int) -> None:
        """Write output, after the marker that is owed. One write keeps a full disk to one marker."""
        if stream in self._cut_lines and self._unmarked:
            line_rest = data.find(b"\n", 0, self._line_bytes) + 1
            self._miss(line_rest, self._disk_fault)
            data = data[line_rest:]
        self._cut_lines.discard(stream)
        if data and not self._append_after_gap(encode_frame(stream, data, milliseconds)):
            self._miss(len(data), self._disk_fault)
            if not data.endswith(b"\n"):
                self._cut_lines.add(stream)

    def _miss(self, count: int, cause: str) -> None:
        if count:
            self._unmarked += count
            self.dropped_bytes += count
            self._cause = self._cause or cause

    def _append_after_gap(self, frame: bytes) -> bool:
        if self._unmarked:
            frame = encode_gap(self._unmarked, self._milliseconds, self._cause) + frame
        if not self._append(frame):
            return False
        self._unmarked = 0
        self._cause = ""
        return True

    def _write_preview(self, text: bytes) -> bool:
        return self._append(encode_frame(SYSTEM, text, self._milliseconds, PREVIEW))

    def _append(self, frame: bytes) -> bool:
        try:
            write_all(self._spool, frame)
        except OSError:  # probably a full disk: remove the partial frame
            os.ftruncate(self._spool, self._size)
            return False
        self._size += len(frame)
        return True


def _pieces(data: bytes) -> Iterator[bytes]:
    """Split data into frames: a full pipe has one byte more, and a mask can add any number."""
    for at in range(0, len(data), PAYLOAD_BYTES_MAX):
        yield data[at : at + PAYLOAD_BYTES_MAX]
