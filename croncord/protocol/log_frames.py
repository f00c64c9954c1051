"""The frame format of run logs, used by the shim and the log store.

- u8 stream: 1 stdout, 2 stderr, 3 system (a gap if flag bit 0 is set), 9 end
- u8 flags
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
"""Flag of a system frame whose payload is the decimal number of bytes omitted at this point."""
GAP_MARKER_END: Final = b" bytes of output are left out here]\n"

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


def encode_frame(stream: int, payload: bytes, milliseconds: int, flags: int = 0) -> bytes:
    """Encode a frame. Raises ValueError if the payload is too long."""
    if len(payload) > PAYLOAD_BYTES_MAX:
        raise ValueError(
            f"a frame payload can be at most {PAYLOAD_BYTES_MAX} bytes, got {len(payload)}"
        )
    stamp = min(max(milliseconds, 0), MILLISECONDS_MAX)
    return _HEADER.pack(stream, flags, len(payload), stamp) + payload


def encode_gap(dropped_bytes: int, milliseconds: int) -> bytes:
    """Encode a frame that records how many log bytes are omitted here."""
    return encode_frame(SYSTEM, str(dropped_bytes).encode(), milliseconds, GAP)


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
    """Return the number of omitted bytes of a gap frame; 0 for any other frame."""
    if frame.stream != SYSTEM or not frame.flags & GAP:
        return 0
    digits = frame.payload
    return int(digits) if digits.isdigit() and len(digits) <= _DIGITS_MAX else 0


def shown(frame: Frame) -> bytes:
    """Return the bytes to display: none for an end frame, and a marker for a gap."""
    if frame.stream == END:
        return b""
    missing = gap_bytes(frame)
    return b"[%d%b" % (missing, GAP_MARKER_END) if missing else frame.payload
