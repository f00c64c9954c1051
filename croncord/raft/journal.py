"""The durable Raft log: a dedicated LMDB environment plus a write-ahead file, the tail.

A sync appends one record to the tail (see `Tail`) and flushes it. When the tail is full or has been
idle for a second, its records are folded into LMDB in one transaction. Records and transactions are
atomic, so a truncation and its replacement entries survive a power failure together or not at all.

Each entry also has a CRC of its index, term and bytes, which is checked when the log is opened. A
corrupted or missing entry stops the node with recovery instructions. It is never skipped, because
it may have been acknowledged.

A failed write is not corruption. If the tail cannot be written, the record and the whole tail go to
LMDB. Failed LMDB writes are retried for as long as `patience` allows.
"""

import fcntl
import logging
import os
import struct
import time
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from croncord.domain.feature_level import LEVEL
from croncord.errors import StoreError
from croncord.raft.disk_retry import DiskRetryPolicy
from croncord.raft.entrylog import UNMARKED, Entry, EntryLog
from croncord.raft.tail import GENERATION_BYTES, TAIL_BYTES, DamagedTail, Tail
from croncord.storage.lmdb_env import (
    Environment,
    LmdbError,
    MapFull,
    is_corruption,
    is_full,
    next_step,
)
from croncord.storage.lock_table import has_data
from croncord.storage.truncation import is_truncated

QUIET_SECONDS: Final = 1.0
"""The tail is folded when nothing was written for this long."""

_FORMAT: Final = b"croncord-journal-2"
_FORMAT_WITHOUT_TAIL: Final = b"croncord-journal-1"
_LEVEL_MARK: Final = b", level "
"""Appended to the format name, so that an older release fails at startup instead of at the first
entry that it cannot decode. A journal that is new, or of release 0.1.0, has no mark."""
_ROLLED_BACK: Final = b"rolled_back"
_KEY: Final = struct.Struct(">Q")
_HEAD: Final = struct.Struct("<QI")
"""Entry header: term, CRC."""
_CRC: Final = struct.Struct("<I")
_META: Final = struct.Struct("<QQ?QI")
"""Metadata before the vote's node name: term, commit index, founded, identity, CRC."""

Write = Entry | tuple[int, int]
"""An entry to append, or the first and last index of entries to remove."""

_log = logging.getLogger(__name__)
_encoder = msgspec.msgpack.Encoder()
_record_decoder = msgspec.msgpack.Decoder(tuple[bytes, list[list[Any]]])
"""A tail record: the packed metadata as in LMDB, and the writes."""


class RaftDamaged(StoreError):
    """The journal or the snapshot is unusable. A starting node replaces the hint with its commands."""

    def __init__(self, message: str) -> None:
        super().__init__(
            message,
            hint="If the other members have a quorum, move this node's raft directory away and start it. It "
            "rejoins as a new node and copies all data from the other nodes. Otherwise restore a backup.",
        )


class TailLost(RaftDamaged):
    """The tail is missing or truncated. After a normal shutdown, it held no entries."""


def _entry_crc(index: int, term: int, command: bytes) -> int:
    return zlib.crc32(command, zlib.crc32(struct.pack("<QQ", index, term)))


def _packed_meta(term: int, commit: int, founded: bool, identity: int, vote: bytes) -> bytes:  # noqa: FBT001 - a field
    head = _META.pack(term, commit, founded, identity, 0)[: -_CRC.size]
    return head + _CRC.pack(zlib.crc32(vote, zlib.crc32(head))) + vote


def publish_directory(directory: Path) -> None:
    """Fsync a directory, to make its entries durable."""
    handle = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)


def stored_level(directory: Path) -> int:
    """Return the feature level of an intact journal, without reading its entries."""
    environment = _open_environment(directory)
    try:
        with environment.begin() as transaction:
            stored = transaction.get(b"format", default=b"", db=environment.tables["meta"])
    finally:
        environment.close()
    return int(stored.partition(_LEVEL_MARK)[2] or UNMARKED)


def _open_environment(directory: Path) -> Environment:
    return Environment(directory, ["entries", "meta"], readers_max=4, readahead=False)


class LmdbJournal(EntryLog):
    """The Raft log stored in a directory.

    Raises StoreError if another process has it open, if its format is unsupported, or if an entry
    is corrupted or missing.
    """

    def __init__(self, directory: Path, *, patience: DiskRetryPolicy | None = None) -> None:
        super().__init__()
        self._directory = directory
        self._patience = patience or DiskRetryPolicy()
        self._writes: list[Write] = []
        self._unfolded: list[Write] = []
        """Durable in the tail, not yet in LMDB."""
        self._written_at = 0.0
        self._meta_dirty = False
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._lock = self._lock_directory()
        if has_data(directory) and is_truncated(directory):
            os.close(self._lock)
            raise self._damaged("the file 'data.mdb' is truncated")
        try:
            publish_directory(directory.parent)
            self._env = _open_environment(directory)
        except (LmdbError, OSError) as error:
            os.close(self._lock)
            raise self._open_error(error) from error
        try:
            self._load()
        except BaseException as error:
            self._env.close()
            os.close(self._lock)
            if isinstance(error, (LmdbError, SystemError)):
                raise self._open_error(error) from error
            raise

    def _open_error(self, error: Exception) -> StoreError:
        if is_corruption(error):
            return self._damaged(str(error))
        return StoreError(
            f"Cannot open the Raft journal in {self._directory}: {error}",
            hint=next_step(error, self._directory),
        )

    def _lock_directory(self) -> int:
        handle = os.open(self._directory / "owner", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            os.close(handle)
            raise StoreError(
                f"The Raft journal in {self._directory} is in use by another process",
                hint="Two nodes cannot share a data directory. Stop the other node.",
            ) from error
        return handle

    def _load(self) -> None:
        with self._env.begin() as transaction:
            meta = self._env.tables["meta"]
            known = self._load_format(transaction.get(b"format", db=meta))
            self._load_meta(transaction.get(b"raft", db=meta))
            generation = transaction.get(b"generation", default=b"", db=meta)
            self.cluster_id = transaction.get(b"cluster", default=b"", db=meta).decode(
                errors="replace"
            )
            rolled_back = transaction.get(_ROLLED_BACK, db=meta) is not None
            with transaction.cursor(db=self._env.tables["entries"]) as cursor:
                for key, value in cursor:
                    self._load_entry(key, value)
        self._tail = self._open_tail(must_exist=known == _FORMAT)
        try:
            self._replay(generation)
            self.rolled_back = rolled_back and not self.founded
            if self._unfolded or known != _FORMAT:
                self._fold()
        except BaseException:
            self._tail.close()
            raise

    def _load_format(self, stored: bytes | None) -> bytes | None:
        """Parse the format and feature level. Raises StoreError if this release is too old."""
        if stored is None:
            return None
        known, _, level = stored.partition(_LEVEL_MARK)
        if known not in (_FORMAT, _FORMAT_WITHOUT_TAIL) or not (level or b"1").isdigit():
            raise StoreError(
                f"The Raft journal in {self._directory} has format {stored!r}, but this version of CronCord supports "
                f"{_FORMAT!r}",
                hint="Run the version of CronCord that wrote the journal.",
            )
        self.level = int(level or UNMARKED)
        if self.level > LEVEL:
            raise StoreError(
                f"{self._directory} belongs to a cluster at feature level {self.level}, but this release of CronCord "
                f"supports feature levels up to {LEVEL}",
                hint="Install the release that the other nodes run. The data directory was not changed.",
            )
        return known

    def _open_tail(self, *, must_exist: bool) -> Tail:
        path = self._directory / "tail"
        if must_exist and (not path.exists() or path.stat().st_size < TAIL_BYTES):
            raise TailLost(
                f"The Raft journal in {self._directory} is corrupted: the file 'tail', which holds the "
                "newest entries, is missing or truncated"
            )
        try:
            tail = Tail(path)
        except OSError as error:
            raise self._write_error(error) from error
        publish_directory(self._directory)
        return tail

    def _replay(self, generation: bytes) -> None:
        """Replay the tail records that were synced after the last LMDB transaction."""
        try:
            for record in self._tail.read(generation):
                meta, writes = _record_decoder.decode(record)
                self._load_meta(meta)
                for item in writes:
                    self._replay_write(item)
        except (DamagedTail, msgspec.MsgspecError) as error:
            raise self._damaged(
                f"{error} in the file 'tail', which holds the newest entries"
            ) from error

    def _replay_write(self, item: Sequence[Any]) -> None:
        if len(item) == 3:
            command, index, term = item
            if self.entries and index != self.entries[-1][1] + 1:
                raise self._damaged(f"entry {self.entries[-1][1] + 1} is missing")
            self.entries.append((command, index, term))
            self._unfolded.append((command, index, term))
        else:
            first, last = item
            self.entries = [entry for entry in self.entries if not first <= entry[1] <= last]
            self._unfolded.append((first, last))

    def _load_meta(self, stored: bytes | None) -> None:
        if stored is None:
            return
        if len(stored) < _META.size:
            raise self._damaged("the stored term and vote are truncated")
        term, commit, founded, identity, _crc = _META.unpack_from(stored)
        vote = stored[_META.size :]
        if _packed_meta(term, commit, founded, identity, vote) != stored:
            raise self._damaged("the stored term and vote have an invalid checksum")
        self.term = term
        self.commit = commit
        self.founded = founded
        self.identity = identity
        self.vote = vote.decode() or None

    def _load_entry(self, key: bytes, value: bytes) -> None:
        (index,) = _KEY.unpack(key)
        if self.entries and index != self.entries[-1][1] + 1:
            raise self._damaged(f"entry {self.entries[-1][1] + 1} is missing")
        if len(value) < _HEAD.size:
            raise self._damaged(f"entry {index} is truncated")
        term, crc = _HEAD.unpack_from(value)
        command = bytes(value[_HEAD.size :])
        if _entry_crc(index, term, command) != crc:
            raise self._damaged(f"entry {index} has an invalid checksum")
        self.entries.append((command, index, term))

    def _damaged(self, what: str) -> StoreError:
        return RaftDamaged(f"The Raft journal in {self._directory} is corrupted: {what}")

    def store_entry(self, entry: Entry) -> None:
        self._writes.append(entry)

    def store_removal(self, first: int, last: int) -> None:
        """Buffer a removal, which is applied in order with the other writes."""
        self._writes.append((first, last))

    def store_meta(self) -> None:
        self._meta_dirty = True

    def store_marks(self) -> None:
        """Fold now, because only LMDB stores the feature level, cluster ID and `rolled_back`."""
        self._fold_or_fail()

    def sync(self) -> None:
        """Make all buffered changes durable, and fold the tail if it is idle."""
        super().sync()
        if self._unfolded and time.monotonic() - self._written_at > QUIET_SECONDS:
            self._fold_or_fail()

    def write(self) -> None:
        """Write the buffer as one tail record, or as an LMDB transaction if the tail is full.

        Raises StoreError if the write fails and is no longer retried.
        """
        writes, self._writes = self._writes, []
        record = _encoder.encode((self._packed_meta(), writes))
        self._unfolded += writes
        self._meta_dirty = False
        self._written_at = time.monotonic()
        try:
            fits = self._tail.append(record)
        except OSError as error:
            # The file's content is unknown after a failed flush. Folding invalidates its records.
            _log.warning(
                "cannot append new Raft journal entries to the file 'tail'; writing them to the journal's main database instead: %s",
                error,
            )
            fits = False
        if not fits:
            self._fold()

    def _fold_or_fail(self) -> None:
        try:
            self._fold()
        except Exception as error:
            self._failure = error
            raise

    def _fold(self) -> None:
        """Move the tail's records and the pending writes into LMDB."""
        generation = os.urandom(GENERATION_BYTES)
        while True:
            try:
                self._write_all(generation)
            except MapFull:
                continue  # the next transaction has more room
            except (LmdbError, OSError) as error:
                write_error = self._write_error(error)
                if not self._patience.goes_on(write_error, is_full=is_full(error)):
                    raise write_error from error
            else:
                break
        self._patience.succeeded()
        self._unfolded = []
        self._tail.restart(generation)

    def _write_all(self, generation: bytes) -> None:
        with self._env.begin(write=True) as transaction:
            self._write_entries(transaction, self._unfolded)
            mark = b"" if self.level == UNMARKED else _LEVEL_MARK + str(self.level).encode()
            meta = self._env.tables["meta"]
            transaction.put(b"raft", self._packed_meta(), db=meta)
            transaction.put(b"format", _FORMAT + mark, db=meta)
            transaction.put(b"generation", generation, db=meta)
            transaction.put(b"cluster", self.cluster_id.encode(), db=meta)
            if self.rolled_back:
                transaction.put(_ROLLED_BACK, b"", db=meta)
            else:
                transaction.delete(_ROLLED_BACK, db=meta)

    def _write_error(self, error: Exception) -> StoreError:
        return StoreError(
            f"Cannot write the Raft journal in {self._directory}: {error}",
            hint=next_step(error, self._directory),
        )

    def _packed_meta(self) -> bytes:
        vote = (self.vote or "").encode()
        return _packed_meta(self.term, self.commit, self.founded, self.identity, vote)

    def _write_entries(self, transaction: Any, writes: list[Write]) -> None:
        run: list[tuple[bytes, bytes]] = []
        with transaction.cursor(db=self._env.tables["entries"]) as cursor:
            for item in writes:
                if len(item) == 3:
                    command, index, term = item
                    head = _HEAD.pack(term, _entry_crc(index, term, command))
                    run.append((_KEY.pack(index), head + command))
                    continue
                if run:
                    cursor.putmulti(run, append=True)
                    run = []
                self._remove(cursor, *item)
            if run:
                cursor.putmulti(run, append=True)

    @staticmethod
    def _remove(cursor: Any, first: int, last: int) -> None:
        if not cursor.set_range(_KEY.pack(first)):
            return
        while cursor.key() and _KEY.unpack(cursor.key())[0] <= last:
            if not cursor.delete():
                return

    def close(self) -> None:
        """Sync what is buffered and release the directory."""
        try:
            if self._failure is None:
                # Also write the commit index, which saves work at the next start.
                self.dirty = self.dirty or self._meta_dirty
                super().sync()
                if self._unfolded:
                    self._fold_or_fail()
        finally:
            self._tail.close()
            self._env.close()
            os.close(self._lock)
