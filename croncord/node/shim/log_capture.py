"""The shim's capture of a script's stdout and stderr, size-limited and safe on a full disk.

Imported by the shim: standard library and `croncord.protocol.log_frames` only.
Stdout and stderr are separate pipes, so the order of lines is kept only within each stream.
"""

import os
import time
from collections.abc import Iterator, Mapping
from types import MappingProxyType

from croncord.node.shim.host_masking import LogMask
from croncord.node.shim.live_preview import LogPreviews
from croncord.node.shim.log_search import LogSearch
from croncord.node.shim.output_record import OutputRecorder
from croncord.node.shim.spawn import boottime
from croncord.node.shim.tail import Tail
from croncord.protocol.log_frames import (
    END,
    HEADER_BYTES,
    STDERR,
    STDOUT,
    SYSTEM,
    encode_frame,
    encode_gap,
)

__all__ = ["STDERR", "STDOUT", "Capture"]


class Capture:
    """Appends log frames to a spool file.

    The first `head_bytes` are written as they arrive. Of the rest, the last `tail_bytes` are
    buffered and appended at the end, with periodic previews until then. Data in between, or that
    cannot be written, is counted and marked with a gap frame. A full disk never raises, because it
    must not affect the script.
    """

    def __init__(
        self,
        spool: int,
        head_bytes: int,
        tail_bytes: int = 0,
        masks: Mapping[int, LogMask] = MappingProxyType({}),
        recorder: OutputRecorder | None = None,
        *,
        search: LogSearch | None = None,
    ) -> None:
        """`spool` is an open descriptor; `masks` redact secrets from each stream.

        `recorder` and `search` receive everything that the script prints, including what is dropped.
        """
        self.recorder = recorder
        self.search = search
        self._late_recorder: OutputRecorder | None = None
        self._masks = masks
        self._spool = spool
        self._room = self._head_bytes = head_bytes
        self._tail_bytes = tail_bytes
        self._tail = Tail(tail_bytes)
        self._beyond_bytes = 0
        self._started = boottime()
        self._size = 0
        self._missing = 0
        self._previews = LogPreviews()
        self.dropped_bytes = 0
        """Total log bytes missing from the spool."""

    def go_on(self, *, started: float, size: int, room: int, missing: int) -> None:
        """Resume an existing spool of `size` bytes, with `room` bytes of the head left."""
        self._started = started
        self._size = size
        self._room = room
        self._miss(missing)
        if room and not missing:
            # Reading a long spool now would delay the kill that is probably due.
            self.recorder, self._late_recorder = None, self.recorder
        elif self.recorder is not None:
            self.recorder.catch_up(self._spool, is_complete=not missing)

    @property
    def milliseconds(self) -> int:
        """Elapsed milliseconds since the start."""
        return int((boottime() - self._started) * 1000)

    @property
    def is_over_limit(self) -> bool:
        """Whether the script has printed more than the log limit."""
        return self._beyond_bytes > self._tail_bytes

    def take(self, stream: int, data: bytes) -> None:
        """Capture data from one of the script's pipes, with secrets masked."""
        if self._late_recorder is not None and len(data) > self._room:
            self.recorder, self._late_recorder = self._late_recorder, None
            self.recorder.catch_up(self._spool, is_complete=not self.dropped_bytes)
        if self.recorder is not None:
            self.recorder.feed_raw(stream, data)
        mask = self._masks.get(stream)
        self._keep(stream, mask.feed(data) if mask else data)

    def take_unsearched(self, stream: int, data: bytes) -> None:
        """Like `take`, for a message that is not the script's."""
        search, self.search = self.search, None
        self.take(stream, data)
        self.search = search

    def note(self, message: bytes) -> None:
        """Log a message in the system stream, which does not count toward the limit."""
        self._write(SYSTEM, message)

    def flush(self) -> None:
        """Capture the data that the masks hold back. Call this when the script has ended."""
        for stream, mask in self._masks.items():
            self._keep(stream, mask.end())

    def _keep(self, stream: int, data: bytes) -> None:
        if self.recorder is not None:
            self.recorder.feed_masked(stream, data)
        if self.search is not None:
            self.search.feed(stream, data)
        head, rest = data[: self._room], data[self._room :]
        if head:
            if self._fill_gap() and self._write(stream, head):
                self._room -= len(head)
            else:
                self._miss(len(head))
        if rest:
            self._take_rest(stream, rest)

    @property
    def preview_due_at(self) -> float | None:
        """Monotonic time at which the next preview is due."""
        return self._previews.due_at

    def glimpse(self) -> bool:
        """Write a preview of the dropped data if one is due; return whether it was written."""
        preview = self._previews.take(time.monotonic())
        return bool(preview) and self._write(SYSTEM, preview)

    def end(self, result: bytes) -> None:
        """Write the held-back data, any gap, the tail and the end frame."""
        self.flush()
        for frame in self._tail_frames():
            if not self._fill_gap() or not self._append(frame):
                self._miss(len(frame) - HEADER_BYTES)
        self._fill_gap()
        self._write(END, result)

    def _take_rest(self, stream: int, rest: bytes) -> None:
        if not self._beyond_bytes:
            self._write(SYSTEM, f"{self._limit_message()}\n".encode())
        self._beyond_bytes += len(rest)
        if not self._tail_bytes:
            self._miss(len(rest))
            return
        self._previews.note(rest, time.monotonic())
        before = self._tail.cut_bytes
        try:
            self._tail.push(encode_frame(stream, rest, self.milliseconds))
        except OSError:  # disk full, or the directory is gone
            self._miss(len(rest))
        self._miss(self._tail.cut_bytes - before)

    def _limit_message(self) -> str:
        if not self._tail_bytes:
            return f"log limit of {self._head_bytes} bytes reached; the rest of the log is dropped"
        return (
            f"log limit reached: the first {self._head_bytes} bytes are stored. The last {self._tail_bytes} "
            "bytes will appear here when the run finishes. Until then, only excerpts of new log lines are shown"
        )

    def _tail_frames(self) -> Iterator[bytes]:
        try:
            yield from self._tail.frames()
        except OSError:  # even if reads fail, the end frame must be written
            return

    def _miss(self, count: int) -> None:
        self._missing += count
        self.dropped_bytes += count

    def _fill_gap(self) -> bool:
        if self._missing and self._append(encode_gap(self._missing, self.milliseconds)):
            self._missing = 0
        return not self._missing

    def _write(self, stream: int, payload: bytes) -> bool:
        return self._append(encode_frame(stream, payload, self.milliseconds))

    def _append(self, frame: bytes) -> bool:
        written = 0
        try:
            while written < len(frame):
                written += os.write(self._spool, frame[written:])
        except OSError:  # probably a full disk: remove the partial frame and count it as missing
            os.ftruncate(self._spool, self._size)
            return False
        self._size += len(frame)
        return True
