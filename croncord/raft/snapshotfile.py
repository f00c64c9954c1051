"""Snapshot files, written atomically and verified when read.

Layout: `CCSNAP01`, metadata length, metadata (msgpack), compressed state, and the SHA-256 of all
preceding bytes. A snapshot is written to a temporary file, synced and renamed, and then the
directory is synced.

Encoding, compression and verification run on a separate thread, without forking. The engine thread
only polls. A received snapshot replaces the current one only after it has been read back and
verified.
"""

import contextlib
import hashlib
import logging
import os
import struct
import threading
import zlib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, BinaryIO, Final, Protocol

import msgspec

from croncord.errors import StoreError
from croncord.raft.journal import RaftDamaged, publish_directory


class SnapshotMeta(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Log position of a snapshot, which covers all entries up to `index`."""

    index: int
    term: int
    previous_term: int
    """Term of the entry before `index`."""
    members: dict[str, str]
    """The voters as of `index`, with their addresses."""


class SnapshotReader(Protocol):
    """A snapshot being sent. It stays readable after a newer one replaces it."""

    index: int
    digest: bytes
    size: int

    def read(self, offset: int, size: int) -> bytes:
        """Return up to `size` bytes from `offset`."""

    def close(self) -> None:
        """Release the snapshot."""


class SnapshotStore(Protocol):
    """Stores the newest snapshot. Called only on the engine thread, and must not block it.

    States are opaque to the store, which is given functions to encode and decode them.
    """

    @property
    def is_writing(self) -> bool:
        """Whether a snapshot is being written, or its completion has not been polled yet."""

    @property
    def is_verifying(self) -> bool:
        """Whether a received snapshot is being checked, or the result was not polled yet."""

    def load(self) -> tuple[SnapshotMeta, Any] | None:
        """Return the newest snapshot, decoded. Raises StoreError when it is damaged."""

    def write(self, meta: SnapshotMeta, encode: Callable[[], Iterable[bytes]]) -> None:
        """Start writing a snapshot."""

    def poll_written(self) -> int | None:
        """Return the index of a snapshot that was completed since the last call."""

    def open_reader(self) -> SnapshotReader | None:
        """Open the newest snapshot for sending, if there is one."""

    def receive(self, index: int, digest: bytes, size: int, offset: int, data: bytes) -> int:
        """Store a chunk and return the next expected offset."""

    def poll_received(self) -> tuple[SnapshotMeta, Any] | None:
        """Return a received snapshot once it is complete and verified."""

    def publish_received(self) -> None:
        """Make the received snapshot the newest one, durably."""

    def discard_received(self) -> None:
        """Delete the received snapshot."""


_log = logging.getLogger(__name__)

MAGIC: Final = b"CCSNAP01"
SNAPSHOT_MISSING: Final = (
    "The Raft snapshot is missing, and the journal no longer contains the earliest entries"
)
_LENGTH: Final = struct.Struct("<I")
_SLICE: Final = 1024 * 1024
_DIGEST_BYTES: Final = 32
_meta_decoder = msgspec.msgpack.Decoder(SnapshotMeta)


def write_snapshot(path: Path, meta: SnapshotMeta, state: Iterable[bytes]) -> None:
    """Write a snapshot atomically and durably."""
    temporary = path.with_suffix(".new")
    digest = hashlib.sha256()
    with temporary.open("wb") as file:
        for part in _parts(meta, state):
            digest.update(part)
            file.write(part)
        file.write(digest.digest())
        file.flush()
        os.fsync(file.fileno())
    publish(temporary, path)


def _parts(meta: SnapshotMeta, state: Iterable[bytes]) -> Iterator[bytes]:
    encoded_meta = msgspec.msgpack.encode(meta)
    yield MAGIC + _LENGTH.pack(len(encoded_meta)) + encoded_meta
    compressor = zlib.compressobj(1)
    for part in state:
        compressed = compressor.compress(part)
        if compressed:
            yield compressed
    yield compressor.flush()


def publish(temporary: Path, path: Path) -> None:
    """Rename a synced file into place and sync the directory."""
    temporary.replace(path)
    publish_directory(path.parent)


def check_snapshot(path: Path) -> tuple[SnapshotMeta, bytes]:
    """Verify a snapshot and return its metadata and digest. Raises StoreError if corrupted."""
    digest = hashlib.sha256()
    with path.open("rb") as file, _as_store_error(path):
        left = os.fstat(file.fileno()).st_size - _DIGEST_BYTES
        if left < 0:
            raise ValueError("the file is truncated")
        while left:
            part = file.read(min(left, _SLICE))
            left -= len(part)
            digest.update(part)
        if file.read() != digest.digest():
            raise ValueError("invalid checksum")
        file.seek(0)
        return _read_meta(file), digest.digest()


def _read_meta(file: BinaryIO) -> SnapshotMeta:
    head = file.read(len(MAGIC) + _LENGTH.size)
    if head[: len(MAGIC)] != MAGIC:
        raise ValueError("the file is not a snapshot, or is from another version")
    (length,) = _LENGTH.unpack_from(head, len(MAGIC))
    return _meta_decoder.decode(file.read(length))


def read_snapshot(path: Path, decode: Callable[[Iterable[bytes]], Any]) -> tuple[SnapshotMeta, Any]:
    """Verify a snapshot, then decode it incrementally. Raises StoreError if corrupted."""
    check_snapshot(path)
    with path.open("rb") as file, _as_store_error(path):
        meta = _read_meta(file)
        left = os.fstat(file.fileno()).st_size - file.tell() - _DIGEST_BYTES
        return meta, decode(_inflated(file, left))


def _inflated(file: BinaryIO, left: int) -> Iterator[bytes]:
    """Decompress in bounded chunks, because the compression ratio can reach 50:1."""
    inflater = zlib.decompressobj()
    while left:
        part = file.read(min(left, _SLICE))
        left -= len(part)
        while part:
            yield inflater.decompress(part, _SLICE)
            part = inflater.unconsumed_tail
    yield inflater.flush()


@contextlib.contextmanager
def _as_store_error(path: Path) -> Iterator[None]:
    try:
        yield
    except (ValueError, struct.error, zlib.error) as error:
        raise RaftDamaged(f"The Raft snapshot {path} is corrupted: {error}") from error


class FileReader:
    """A snapshot file being sent. The handle stays valid after the file is replaced."""

    def __init__(self, path: Path, index: int) -> None:
        self._file = path.open("rb")
        self.index = index
        self.size = os.fstat(self._file.fileno()).st_size
        self._file.seek(-_DIGEST_BYTES, os.SEEK_END)
        self.digest = self._file.read(_DIGEST_BYTES)

    def read(self, offset: int, size: int) -> bytes:
        """Return up to `size` bytes from `offset`."""
        self._file.seek(offset)
        return self._file.read(size)

    def close(self) -> None:
        self._file.close()


class SnapshotFiles:
    """The `SnapshotStore` of a data directory."""

    def __init__(self, directory: Path, decode: Callable[[Iterable[bytes]], Any]) -> None:
        self._path = directory / "snapshot"
        self._incoming = directory / "snapshot.incoming"
        self._decode = decode
        self._index = 0
        self._worker: threading.Thread | None = None
        self._written: int | None = None
        self._verifier: threading.Thread | None = None
        self._verified: tuple[SnapshotMeta, Any] | None = None
        self._receiving: tuple[int, bytes, BinaryIO] | None = None

    @property
    def is_writing(self) -> bool:
        """Whether a snapshot is being written, or its completion has not been polled yet."""
        return self._worker is not None

    @property
    def is_verifying(self) -> bool:
        """Whether a received snapshot is being checked, or the result was not polled yet."""
        return self._verifier is not None

    def written_at(self) -> float | None:
        """Return the Unix time at which the newest snapshot was written to this disk."""
        try:
            return self._path.stat().st_mtime
        except FileNotFoundError:
            return None

    def load(self) -> tuple[SnapshotMeta, Any] | None:
        """Return the newest snapshot, decoded. Removes partial files from before a restart."""
        for leftover in (self._path.with_suffix(".new"), self._incoming):
            leftover.unlink(missing_ok=True)
        if not self._path.exists():
            return None
        meta, state = read_snapshot(self._path, self._decode)
        self._index = meta.index
        return meta, state

    def write(self, meta: SnapshotMeta, encode: Callable[[], Iterable[bytes]]) -> None:
        """Encode and write the snapshot on a separate thread."""

        def work() -> None:
            try:
                write_snapshot(self._path, meta, encode())
            except Exception:  # noqa: BLE001 - the fallback is named below
                # The old snapshot and all later entries still exist, and another snapshot is due
                # soon, so only log the failure.
                _log.exception("could not write the Raft snapshot at entry %d", meta.index)
            else:
                self._written = meta.index

        self._worker = threading.Thread(target=work, name="raft-snapshot")
        self._worker.start()

    def poll_written(self) -> int | None:
        if self._worker is None or self._worker.is_alive():
            return None
        self._worker.join()
        self._worker = None
        written, self._written = self._written, None
        if written is not None:
            self._index = written
        return written

    def open_reader(self) -> FileReader | None:
        if not self._index or self._worker is not None:
            return None
        return FileReader(self._path, self._index)

    def receive(self, index: int, digest: bytes, size: int, offset: int, data: bytes) -> int:
        if self._receiving is None or self._receiving[:2] != (index, digest):
            if offset != 0:
                return 0
            self.discard_received()
            self._receiving = (index, digest, self._incoming.open("wb"))
        file = self._receiving[2]
        if offset != file.tell():
            return file.tell()
        file.write(data)
        have = file.tell()
        if have >= size:
            self._receiving = None
            self._verifier = threading.Thread(target=self._verify, args=(file, digest))
            self._verifier.start()
        return have

    def _verify(self, file: BinaryIO, digest: bytes) -> None:
        try:
            with file:
                file.flush()
                os.fsync(file.fileno())
            if check_snapshot(self._incoming)[1] != digest:
                raise ValueError("its checksum differs from the one that the leader announced")  # noqa: TRY301
            self._verified = read_snapshot(self._incoming, self._decode)
        except (OSError, ValueError, StoreError) as error:
            # The leader resends it when this node requests offset 0.
            _log.error("rejected a Raft snapshot from the leader: %s", error)

    def poll_received(self) -> tuple[SnapshotMeta, Any] | None:
        if self._verifier is None or self._verifier.is_alive():
            return None
        self._verifier.join()
        self._verifier = None
        verified, self._verified = self._verified, None
        return verified

    def publish_received(self) -> None:
        publish(self._incoming, self._path)
        with self._path.open("rb") as file:
            self._index = _read_meta(file).index

    def discard_received(self) -> None:
        if self._receiving is not None:
            self._receiving[2].close()
            self._receiving = None
        with contextlib.suppress(FileNotFoundError):
            self._incoming.unlink()

    def close(self) -> None:
        """Wait for the background threads and close the incoming file."""
        for thread in (self._worker, self._verifier):
            if thread is not None:
                thread.join()
        if self._receiving is not None:
            self._receiving[2].close()
