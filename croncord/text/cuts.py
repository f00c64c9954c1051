"""Positions at which log bytes can be cut without splitting a character or an escape sequence."""

import re
from typing import Final

SEQUENCE_BYTES_MAX: Final = 2048
"""A longer escape sequence may be cut, because it may never end."""
ESCAPE: Final = b"\x1b"
SEQUENCE: Final = re.compile(
    rb"(\x1b(?:\[[0-?]*[ -/]*[@-~]|[\]PX^_][^\x07\x1b\n]*(?:\x07|\x1b\\)|[ -/]*[0-~]?)\x0f?)"
)
"""What `croncord.text.ansi` removes, and the shift-in that `tput sgr0` can append."""

_OPEN_SEQUENCE = re.compile(rb"\x1b(?:\[[0-?]*[ -/]*|[\]PX^_][^\x07\x1b\n]*\x1b?|[ -/]*)\Z")
_OPEN_CHARACTER = re.compile(
    rb"(?:[\xc2-\xdf]|[\xe0-\xef][\x80-\xbf]?|[\xf0-\xf4][\x80-\xbf]{0,2})\Z"
)
_CONTINUATION: Final = bytes(range(0x80, 0xC0))
_CONTINUATION_MAX: Final = 3


def cut_before(data: bytes, index: int) -> int:
    """Return `index`, or the start of the character or escape sequence that is incomplete there."""
    found = _OPEN_SEQUENCE.search(data, max(0, index - SEQUENCE_BYTES_MAX), index)
    found = found or _OPEN_CHARACTER.search(data, max(0, index - _CONTINUATION_MAX), index)
    return found.start() if found else index


def cut_after(data: bytes, index: int) -> int:
    """Return `index`, or the end of the character or escape sequence that is incomplete there."""
    stop = min(len(data), index + SEQUENCE_BYTES_MAX)
    while index < stop and cut_before(data, index) < index:
        index += 1
    return index


def without_open_end(data: bytes) -> bytes:
    """Remove an incomplete character or escape sequence from the end."""
    return data[: cut_before(data, len(data))]


def without_sequences(data: bytes) -> bytes:
    return SEQUENCE.sub(b"", data) if ESCAPE in data else data


def first_character(data: bytes) -> int:
    """Return the index of the first whole character in bytes whose beginning was cut off."""
    start = data[:_CONTINUATION_MAX]
    return len(start) - len(start.lstrip(_CONTINUATION))
