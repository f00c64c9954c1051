"""The `Store` port as one file: a header, a record for each write, and reserved space.

A record is a length, a checksum and a MessagePack map. The header is a record with the size that
is known to be synced. It is updated after each sync, so a bad record beyond that size is a torn
write, and one within it is damage.

The file holds a job until the node gives it up. A removed member keeps the file, and so does a
removed worker that was cut off or has unreported runs. Backups do not include it.
"""

import asyncio
import logging
import os
import struct
import threading
import zlib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path
from typing import Final

import msgspec

from croncord.errors import StoreError
from croncord.storage.append_file import AppendFile
from croncord.storage.private_file import sync_directory

log = logging.getLogger(__name__)

RESERVED_BYTES: Final = 4 * 1024 * 1024
REWRITE_BYTES: Final = 256 * 1024
"""The file is compacted when it has doubled and grown by this much."""
_PREFIX: Final = struct.Struct(">II")
_HEADER_BYTES: Final = _PREFIX.size + 8


class FileStore:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._file = AppendFile(path)
        self._compact_at = REWRITE_BYTES
        self._order = asyncio.Lock()
        self._access = threading.Lock()
        """The thread of a cancelled write continues."""
        self.is_closed = False

    def load(self) -> dict[str, bytes]:
        if not self._path.exists():
            return {}
        try:
            self._file.descriptor = os.open(self._path, os.O_RDWR)
            values, self._file.size = self._read()
        except (OSError, ValueError) as error:
            self._file.close()
            aside = self._path.rename(self._path.with_suffix(".damaged"))
            log.error(  # noqa: TRY400
                "cannot read %s (%s); moved it to %s. Autonomous jobs wait for the cluster, and "
                "their unreported runs are lost",
                *(self._path, error, aside),
            )
            return {}
        self._compact(values)
        return values

    async def write(self, changes: Mapping[str, bytes | None]) -> None:
        try:
            async with self._order:
                await asyncio.to_thread(self._write, dict(changes))
        except OSError as error:
            raise StoreError(
                f"cannot write {self._path}: {error.strerror}",
                hint="Free up space on that disk or repair it. Until then, no autonomous job starts.",
            ) from error

    def close(self) -> None:
        with self._access:
            self.is_closed = True
            self._file.close()

    def _write(self, changes: dict[str, bytes | None]) -> None:
        with self._access:
            file = self._file
            if self.is_closed:
                raise StoreError("this node is stopping")
            if not file.size:
                self._rewrite({key: it for key, it in changes.items() if it is not None})
                return
            record = _record(msgspec.msgpack.encode(changes))
            self._reserve()
            if file.size + len(record) > os.fstat(file.descriptor).st_size:
                # Fail here, because a failed append gives up the reserved space.
                os.posix_fallocate(file.descriptor, file.size, len(record))
            file.append(record)
            with suppress(OSError):  # the write counts, and an older header is valid
                os.pwrite(file.descriptor, _header(file.size), 0)
            if any(it is None and key.startswith("job/") for key, it in changes.items()):
                self._compact_at = 0
            if file.size > self._compact_at or not self._path.exists():
                self._compact()

    def _read(self) -> tuple[dict[str, bytes], int]:
        """Return the values and the end of the last record. Raises ValueError for damage."""
        values: dict[str, bytes] = {}
        header = self._payload(0)
        at = _HEADER_BYTES
        while payload := self._payload(at):
            at += _PREFIX.size + len(payload)
            for key, value in msgspec.msgpack.decode(payload).items():
                if value is None:
                    values.pop(key, None)
                else:
                    values[key] = value
        if not header or at < max(int.from_bytes(header), self._file.size):
            raise ValueError("the file is damaged")
        return values, at

    def _payload(self, at: int) -> bytes:
        """Return b"" if there is no valid record."""
        file = self._file.descriptor
        size, checksum = _PREFIX.unpack(os.pread(file, _PREFIX.size, at).ljust(_PREFIX.size))
        payload = os.pread(file, size, at + _PREFIX.size) if size < os.fstat(file).st_size else b""
        return payload if (len(payload), zlib.crc32(payload)) == (size, checksum) else b""

    def _compact(self, values: dict[str, bytes] | None = None) -> None:
        try:
            self._rewrite(self._read()[0] if values is None else values)
        except (OSError, ValueError) as error:
            log.warning("cannot compact %s; the next write tries again: %s", self._path, error)
            self._compact_at = 0

    def _rewrite(self, values: dict[str, bytes]) -> None:
        if values:
            size = _HEADER_BYTES + sum(map(len, _records(values)))
            self._file.rewrite(chain([_header(size)], _records(values)))
            self._reserve()
        else:
            for path in (self._path, self._path.with_suffix(".damaged")):
                path.unlink(missing_ok=True)
            self._file.close()
            sync_directory(self._path.parent)
        self._compact_at = 2 * self._file.size + REWRITE_BYTES

    def _reserve(self) -> None:
        file = self._file
        if os.fstat(file.descriptor).st_size < file.size + RESERVED_BYTES - REWRITE_BYTES:
            with suppress(OSError):  # the disk is full, which is what the rest is reserved for
                os.posix_fallocate(file.descriptor, file.size, RESERVED_BYTES)


def _record(payload: bytes) -> bytes:
    return _PREFIX.pack(len(payload), zlib.crc32(payload)) + payload


def _records(values: dict[str, bytes]) -> Iterator[bytes]:
    """Yield small records, because the memory of a large one stays with the process."""
    items = iter(values.items())
    while part := dict(islice(items, 100)):
        yield _record(msgspec.msgpack.encode(part))


def _header(size: int) -> bytes:
    return _record(size.to_bytes(8))
