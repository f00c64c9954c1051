"""The frame format of run logs, used by the shim and the log store.

- u8 stream: 1 stdout, 2 stderr, 3 system, 9 end
- u8 flags: `GAP` or `PREVIEW`, on a system frame
- u16 payload length, big endian
- u32 milliseconds since the run started, big endian
- payload, at most 65,535 bytes

One frame holds one read from the process. Log offsets count framed bytes, and a valid offset is the
start of a frame. The writer defines the payload of the end frame.

Keep this module small: the process that forks the shims imports it.
"""

import struct
from typing import Final, NamedTuple

STDOUT: Final = 1
STDERR: Final = 2
SYSTEM: Final = 3
END: Final = 9

GAP: Final = 1
"""Output is missing here. The payload is its size in decimal, or a whole `gap_marker`."""
PREVIEW: Final = 2
"""A message for those who follow the log, which the next output supersedes."""
_UNFLAGGED_PREVIEWS: Final = (b"log limit reached: the first ", b"Latest lines after ")
"""How previews begin in logs that were stored before feature level 8."""

PAYLOAD_BYTES_MAX: Final = 0xFFFF
MILLISECONDS_MAX: Final = 0xFFFFFFFF
"""49.7 days. Later timestamps are clamped to this value."""

_DIGITS_MAX = 20
_HEADER = struct.Struct(">BBHI")
HEADER_BYTES: Final = _HEADER.size


class Frame(NamedTuple):
    """A decoded frame."""

    stream: int
    flags: int
    milliseconds: int
    payload: bytes

    @property
    def size(self) -> int:
        """The encoded size, including the header."""
        return HEADER_BYTES + len(self.payload)

    @property
    def is_output(self) -> bool:
        """Whether the payload was written by the process."""
        return self.stream in {STDOUT, STDERR}

    @property
    def is_gap(self) -> bool:
        return self.stream == SYSTEM and bool(self.flags & GAP)

    @property
    def is_preview(self) -> bool:
        if self.stream != SYSTEM:
            return False
        return bool(self.flags & PREVIEW) or self.payload.startswith(_UNFLAGGED_PREVIEWS)


def encode_frame(stream: int, payload: bytes, milliseconds: int, flags: int = 0) -> bytes:
    """Encode a frame. Raises ValueError if the payload is too long."""
    if len(payload) > PAYLOAD_BYTES_MAX:
        raise ValueError(
            f"a frame payload can be at most {PAYLOAD_BYTES_MAX} bytes, got {len(payload)}"
        )
    stamp = min(max(milliseconds, 0), MILLISECONDS_MAX)
    return _HEADER.pack(stream, flags, len(payload), stamp) + payload


def gap_marker(size: int | None, cause: str = "") -> bytes:
    """Return the line that stands for `size` missing bytes; None is an unknown number."""
    what = "output is missing here" if size is None else f"{size} bytes of output are left out here"
    return f"[{what}: {cause}]\n".encode() if cause else f"[{what}]\n".encode()


def encode_gap(size: int | None, milliseconds: int, cause: str = "") -> bytes:
    """Encode a frame that records missing output. A gap without a cause is that of a size limit."""
    payload = gap_marker(size, cause) if cause or size is None else b"%d" % size
    return encode_frame(SYSTEM, payload, milliseconds, GAP)


def decode_frames(data: bytes) -> tuple[list[Frame], int]:
    """Return the complete frames at the start of `data`, and their total size.

    The remainder is a partial frame, which the caller must prepend to the next bytes.
    """
    frames: list[Frame] = []
    consumed = 0
    size = len(data)
    while size - consumed >= HEADER_BYTES:
        stream, flags, length, milliseconds = _HEADER.unpack_from(data, consumed)
        end = consumed + HEADER_BYTES + length
        if end > size:
            break
        payload = data[consumed + HEADER_BYTES : end]
        frames.append(Frame(stream, flags, milliseconds, payload))
        consumed = end
    return frames, consumed


def gap_bytes(frame: Frame) -> int:
    """Return the size of a gap, which is 1 if it is unknown; 0 for any other frame."""
    if not frame.is_gap:
        return 0
    digits = frame.payload.removeprefix(b"[").partition(b" ")[0]
    return int(digits) if digits.isdigit() and len(digits) <= _DIGITS_MAX else 1


def shown(frame: Frame) -> bytes:
    """Return the bytes to display: none for an end frame, and a marker for a gap."""
    if frame.stream == END:
        return b""
    if frame.is_gap and frame.payload.isdigit():
        return gap_marker(gap_bytes(frame))
    return frame.payload


class LogText:
    """Joins the pieces of a log into the text that every reader shows."""

    def __init__(self) -> None:
        self._is_line_open = False

    def add(self, data: bytes, *, is_marker: bool) -> bytes:
        """Return the next piece. A marker has its own line, so a gap never joins two lines."""
        if is_marker and self._is_line_open:
            data = b"\n" + data
        if data:
            self._is_line_open = not data.endswith(b"\n")
        return data
