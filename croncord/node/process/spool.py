"""Daemon-side reader for the log frames that a shim writes."""

import os
import sys
from pathlib import Path
from typing import Final

from croncord.node.shim import rundir
from croncord.protocol.log_frames import (
    END,
    HEADER_BYTES,
    STDERR,
    STDOUT,
    SYSTEM,
    Frame,
    decode_frames,
    encode_frame,
)

READ_BYTES: Final = 256 * 1024

_STREAMS = frozenset({STDOUT, STDERR, SYSTEM, END})


class Spool:
    """The spool file of one attempt.

    The file stays open, so the log survives deletion of the run directory. Offsets match those in
    the log store, which holds the same frames.
    """

    def __init__(self, directory: Path) -> None:
        self._descriptor = os.open(f"{directory}/{rundir.SPOOL}", os.O_CREAT | os.O_RDWR, 0o600)
        self.result: bytes | None = None
        """Payload of the end frame, once it has been read."""
        self.frames: list[Frame] = []
        """The decoded frames of the last `read`."""

    def read(self, offset: int, end: int = sys.maxsize) -> bytes:
        """Return the next complete frames before `end`, or b"" if there are no valid ones yet."""
        # pread allocates the whole buffer first, which is slower than checking the file size.
        waiting = min(end, os.fstat(self._descriptor).st_size) - offset
        data = os.pread(self._descriptor, min(READ_BYTES, max(0, waiting)), offset)
        self.frames, _ = decode_frames(data)
        valid_bytes = 0
        for count, frame in enumerate(self.frames):
            if frame.stream not in _STREAMS:  # zeros after a power failure
                del self.frames[count:]
                break
            valid_bytes += frame.size
            if frame.stream == END:
                self.result = frame.payload
                del self.frames[count + 1 :]
                break
        return data[:valid_bytes]

    def ends_at(self, offset: int, result: bytes) -> bool:
        """Check whether the end frame with that payload ends at `offset`."""
        begin = offset - HEADER_BYTES - len(result)
        if begin < 0:
            return False
        frames, _ = decode_frames(os.pread(self._descriptor, offset - begin, begin))
        return len(frames) == 1 and frames[0].stream == END and frames[0].payload == result

    def complete(self, offset: int, result: bytes) -> None:
        """Truncate the spool at `offset` and write the end frame that the shim could not write.

        If the store holds more than the spool retained, the gap becomes a file hole. It is never
        read, because the store already has those bytes.
        """
        os.ftruncate(self._descriptor, offset)
        os.pwrite(self._descriptor, encode_frame(END, result, 0), offset)

    def close(self) -> None:
        os.close(self._descriptor)
