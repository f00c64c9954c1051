"""Log block format: about 128 KiB of compressed frames, with counters for seeking. Pure.

Blocks start and end on frame boundaries. Header and content each have a checksum, because LMDB does
not detect disk corruption.
"""

import struct
import sys
import threading
import zlib
from typing import Final, NamedTuple

from croncord.errors import StoreError

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

BLOCK_BYTES: Final = 128 * 1024
RAW_BYTES_MAX: Final = 1024 * 1024
"""Maximum block size, checked before decompression."""

_ZSTD = 1
_UNPACKED_BYTES_MAX = 1 << 30
_HEADER = struct.Struct(">BxxxIQQQII")
_CHECK = struct.Struct(">I")
_DATA = _HEADER.size + _CHECK.size
_OPTIONS: dict[int, int] = {
    zstd.CompressionParameter.compression_level: 1,
    zstd.CompressionParameter.checksum_flag: 1,
}
DAMAGED_HINT: Final = "Another node may have an intact copy. Check this node's disk."


class DamagedError(StoreError):
    """Stored data is corrupted."""

    kind = "damaged-error"
    is_file = False
    """Whether the whole file is suspect, not just one value."""


class DamagedFileError(DamagedError):
    """A store's file is structurally corrupted, so none of its contents can be trusted."""

    kind = "damaged-file-error"
    is_file = True


class BlockHeader(NamedTuple):
    """Block metadata that is readable without decompression."""

    size: int
    """Uncompressed size, including frame headers."""
    source_end: int
    """The writer's source offset after this block."""
    bytes_before: int
    lines_before: int
    bytes: int
    """Log bytes, excluding frame headers."""
    lines: int


class _Compressors(threading.local):
    """One compressor per thread: creating one takes longer than compressing most logs."""

    def __init__(self) -> None:
        self.own = zstd.ZstdCompressor(options=_OPTIONS)


_COMPRESSORS: Final = _Compressors()


def compress(raw: bytes) -> bytes:
    """Compress with zstd, including a checksum."""
    compressor = _COMPRESSORS.own
    packed: bytes = compressor.compress(raw, compressor.FLUSH_FRAME)
    return packed


def decompress(packed: bytes, size: int) -> bytes:
    """Decompress to exactly `size` bytes. Raises DamagedError."""
    if size > _UNPACKED_BYTES_MAX:
        raise DamagedError("the stored log is corrupted: invalid length", hint=DAMAGED_HINT)
    try:
        decompressor = zstd.ZstdDecompressor()
        raw: bytes = decompressor.decompress(packed, max_length=size + 1)
    except zstd.ZstdError as error:
        raise DamagedError(f"the stored log is corrupted: {error}", hint=DAMAGED_HINT) from error
    if len(raw) != size or not decompressor.eof:
        raise DamagedError("the stored log is corrupted: length mismatch", hint=DAMAGED_HINT)
    return raw


def encode_block(header: BlockHeader, raw: bytes) -> bytes:
    fields = _HEADER.pack(_ZSTD, *header)
    return fields + _CHECK.pack(zlib.crc32(fields)) + compress(raw)


def decode_header(value: bytes) -> BlockHeader:
    """Return a block's header. Raises DamagedError."""
    fields = value[: _HEADER.size]
    check = value[_HEADER.size : _DATA]
    if check != _CHECK.pack(zlib.crc32(fields)):
        raise DamagedError("the stored log is corrupted: invalid block header", hint=DAMAGED_HINT)
    codec, *counts = _HEADER.unpack(fields)
    header = BlockHeader(*counts)
    if codec != _ZSTD or header.size > RAW_BYTES_MAX:
        raise DamagedError("the stored log is corrupted: invalid block", hint=DAMAGED_HINT)
    return header


def decode_block(value: bytes) -> bytes:
    """Return a block's uncompressed frames. Raises DamagedError."""
    header = decode_header(value)
    return decompress(value[_DATA:], header.size)
