"""Buffer for the end of a log of unknown length, in two alternating files.

The shim imports this module, so it uses only the standard library and
`croncord.protocol.log_frames`.
"""

# Paths are strings because importing pathlib would cost memory in every shim.
# ruff: noqa: PTH108

import os
from collections.abc import Iterator
from typing import Final

from croncord.protocol.log_frames import HEADER_BYTES, Frame, decode_frames, encode_frame

_PIECE_BYTES: Final = 256 * 1024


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

    def push(self, frame: bytes) -> None:
        """Add a frame. If the write fails, raises OSError and keeps the earlier frames."""
        if not self._files:
            self._files = [_unlinked_file(".tail-a"), _unlinked_file(".tail-b")]
        if self._held[1] >= self._size:
            self._files.reverse()
            self._discarded_bytes += self._held[0]
            self._held = [self._held[1], 0]
            os.ftruncate(self._files[1], 0)
        file = self._files[1]
        end = os.lseek(file, 0, os.SEEK_END)
        try:
            written = 0
            while written < len(frame):
                written += os.write(file, frame[written:])
        except OSError:
            os.ftruncate(file, end)
            raise
        self._held[1] += len(frame) - HEADER_BYTES

    @property
    def cut_bytes(self) -> int:
        """Number of payload bytes dropped before the tail."""
        return self._discarded_bytes + self._surplus_bytes

    @property
    def _surplus_bytes(self) -> int:
        return max(0, sum(self._held) - self._size)

    def frames(self) -> Iterator[bytes]:
        """Yield frames that contain exactly the tail."""
        skip = self._surplus_bytes
        for frame in self._read():
            if skip >= len(frame.payload):
                skip -= len(frame.payload)
                continue
            yield encode_frame(frame.stream, frame.payload[skip:], frame.milliseconds)
            skip = 0

    def _read(self) -> Iterator[Frame]:
        for file in self._files:
            at = 0
            while data := os.pread(file, _PIECE_BYTES, at):
                frames, consumed = decode_frames(data)
                at += consumed
                yield from frames


def _unlinked_file(name: str) -> int:
    file = os.open(name, os.O_CREAT | os.O_EXCL | os.O_RDWR, 0o600)
    os.unlink(name)
    return file
