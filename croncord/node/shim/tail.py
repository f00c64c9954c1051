"""Buffer for the end of a log of unknown length, in two alternating files.

The shim imports this module, so it uses only the standard library and
`croncord.protocol.log_frames`.
"""

# Paths are strings because importing pathlib would cost memory in every shim.
# ruff: noqa: PTH108

import os
from collections.abc import Iterator
from typing import Final

from croncord.protocol.log_frames import Frame, decode_frames, encode_frame

_PIECE_BYTES: Final = 256 * 1024
_MID_LINE: Final = 0x80
"""Flag of a buffered frame that continues a line."""


class Tail:
    """Keeps the frames that contain the last `size` bytes of payload.

    The files are unlinked immediately, so a crash leaves nothing behind. They are created on the
    first frame, because most logs never need them.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self._files: list[int] = []
        self._held = [0, 0]
        """Payload bytes in the older and the newer file."""
        self._discarded_bytes = 0
        self.has_failed = False
        """Whether the disk has rejected data."""

    def push(self, stream: int, data: bytes, milliseconds: int, *, is_mid_line: bool) -> None:
        """Add up to one frame of data. If the disk rejects it, the tail begins again after it."""
        try:
            self._turn_if_full()
            frame = encode_frame(stream, data, milliseconds, _MID_LINE if is_mid_line else 0)
            write_all(self._files[1], frame)
        except OSError:  # disk full, or the directory is gone
            self.has_failed = True
            self._discarded_bytes += sum(self._held) + len(data)
            self._held = [0, 0]
            for file in self._files:
                os.ftruncate(file, 0)
        else:
            self._held[1] += len(data)

    def _turn_if_full(self) -> None:
        while len(self._files) < len(self._held):
            self._files.append(_unlinked_file(".tail"))
        if self._held[1] >= self._size:
            self._files.reverse()
            self._discarded_bytes += self._held[0]
            self._held = [self._held[1], 0]
            os.ftruncate(self._files[1], 0)

    def cut(self, line_bytes_max: int) -> tuple[int, Iterator[Frame]]:
        """Return the number of bytes that are dropped, and the frames after them.

        After dropped bytes, each stream begins with a whole line, unless that is further away than
        `line_bytes_max`.
        """
        dropped = self._discarded_bytes + self._surplus_bytes
        line_rests = self._line_rests(line_bytes_max) if dropped else {}
        return dropped + sum(line_rests.values()), self._without(line_rests)

    @property
    def _surplus_bytes(self) -> int:
        return max(0, sum(self._held) - self._size)

    def _line_rests(self, bytes_max: int) -> dict[int, int]:
        """Return by stream how many of its first bytes end a line whose start is dropped."""
        rests: dict[int, int] = {}
        passed: dict[int, int] = {}
        for stream, flags, _, payload in self._last_frames():
            if stream in rests:
                continue
            if not flags & _MID_LINE:
                rests[stream] = 0
                continue
            line_end = payload.find(b"\n") + 1
            passed[stream] = passed.get(stream, 0) + (line_end or len(payload))
            if line_end:
                rests[stream] = passed[stream] if passed[stream] <= bytes_max else 0
        return rests

    def _without(self, first_bytes: dict[int, int]) -> Iterator[Frame]:
        left = dict(first_bytes)
        for stream, _, milliseconds, payload in self._last_frames():
            skip = left.get(stream, 0)
            left[stream] = max(0, skip - len(payload))
            if skip < len(payload):
                yield Frame(stream, 0, milliseconds, payload[skip:])

    def _last_frames(self) -> Iterator[Frame]:
        """Yield frames that contain exactly the last `size` bytes."""
        skip = self._surplus_bytes
        for frame in self._read():
            if not skip:
                yield frame
            elif skip < len(frame.payload):
                flags = 0 if frame.payload.endswith(b"\n", 0, skip) else _MID_LINE
                yield frame._replace(flags=flags, payload=frame.payload[skip:])
            skip = max(0, skip - len(frame.payload))

    def _read(self) -> Iterator[Frame]:
        for file in self._files:
            at = 0
            while data := os.pread(file, _PIECE_BYTES, at):
                frames, consumed = decode_frames(data)
                at += consumed
                yield from frames


def write_all(file: int, data: bytes) -> None:
    written = 0
    while written < len(data):
        written += os.write(file, data[written:])


def _unlinked_file(name: str) -> int:
    file = os.open(name, os.O_CREAT | os.O_EXCL | os.O_RDWR | os.O_APPEND, 0o600)
    os.unlink(name)
    return file
