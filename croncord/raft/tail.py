"""The journal's write-ahead file: records appended to a preallocated file, one flush each.

An LMDB transaction needs two flushes (pages, then root). A record here needs one, and preallocation
avoids file system metadata writes. When the file is full or idle, the journal folds the records
into LMDB and the file restarts with a new generation.

Records are atomic: the checksum covers the generation, sequence number and payload. The first
invalid record ends the tail, since it may be an unacknowledged write that a crash interrupted. If a
valid later record exists, the invalid one had been flushed, so it is corrupted and must be
reported. Each record starts in a new sector, so that writing it never touches an earlier record.
"""

import errno
import os
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from croncord.storage.disk_reserve import overwrite_in_place

TAIL_BYTES: Final = 4 * 1024 * 1024
_SECTOR: Final = 512
GENERATION_BYTES: Final = 8
"""The generation is random, so that no command can contain bytes that parse as a record."""
_HEAD: Final = struct.Struct("<8sIII")
"""Generation, sequence number, length, CRC."""


class DamagedTail(Exception):
    """A flushed record is corrupted."""


def _crc(generation: bytes, sequence: int, payload: bytes) -> int:
    return zlib.crc32(payload, zlib.crc32(generation, sequence))


class Tail:
    """The tail file. Raises OSError if it cannot be created or written."""

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        self._generation = b""
        self._sequence = 0
        self._end = 0
        size = os.fstat(self._file).st_size
        if not size:
            overwrite_in_place(self._file)
        if size < TAIL_BYTES:
            os.pwrite(self._file, bytes(TAIL_BYTES - size), size)
            os.fsync(self._file)

    def read(self, generation: bytes) -> Iterator[bytes]:
        """Yield the records of a generation in order. Raises DamagedTail."""
        data = os.pread(self._file, TAIL_BYTES, 0)
        self.restart(generation)
        while (payload := self._record(data, self._end, self._sequence)) is not None:
            yield payload
            self._advance(len(payload))
        for later in range(self._end, TAIL_BYTES, _SECTOR):
            _generation, sequence, *_ = _HEAD.unpack_from(data, later)
            if sequence > self._sequence and self._record(data, later, sequence) is not None:
                raise DamagedTail(f"record {self._sequence} is invalid")

    def _record(self, data: bytes, start: int, sequence: int) -> bytes | None:
        """Return the payload at `start`, or None unless it is the expected, complete record."""
        if start + _HEAD.size > TAIL_BYTES:
            return None
        generation, number, length, crc = _HEAD.unpack_from(data, start)
        if (generation, number) != (self._generation, sequence):
            return None
        payload = data[start + _HEAD.size : start + _HEAD.size + length]
        is_whole = len(payload) == length and crc == _crc(generation, number, payload)
        return payload if is_whole else None

    def _advance(self, length: int) -> None:
        self._sequence += 1
        self._end += -(-(_HEAD.size + length) // _SECTOR) * _SECTOR

    def append(self, payload: bytes) -> bool:
        """Write and flush a record. Returns False, without writing, if it does not fit."""
        if self._end + _HEAD.size + len(payload) > TAIL_BYTES:
            return False
        crc = _crc(self._generation, self._sequence, payload)
        head = _HEAD.pack(self._generation, self._sequence, len(payload), crc)
        record = head + payload
        if os.pwrite(self._file, record, self._end) != len(record):
            raise OSError(errno.EIO, "a record was only partially written")
        os.fdatasync(self._file)
        self._advance(len(payload))
        return True

    def restart(self, generation: bytes) -> None:
        """Rewind to the start with a new generation, which invalidates all earlier records."""
        self._generation = generation
        self._sequence = 0
        self._end = 0

    def close(self) -> None:
        os.close(self._file)
