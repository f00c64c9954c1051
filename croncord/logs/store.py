"""The stores of outputs, rows and the audit trail: tables of bytes to bytes, sorted by key.

Read transactions are short by construction: `read()` is a plain context manager for code that does
not await.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final

from croncord.errors import StoreError
from croncord.logs.file_integrity import DATA_FILE
from croncord.logs.output.blocks import DamagedFileError
from croncord.storage.lmdb_env import Environment, LmdbError, MapFull, is_damage, next_step

TEBIBYTE: Final = 1 << 40
READERS_MAX: Final = 512

_DAMAGED_HINT = (
    "At the next start, the node moves the corrupted data aside and copies it from other nodes."
)


class Reading:
    """A snapshot of a store, inside `Store.read()` or `Store.write()`."""

    def __init__(self, transaction: Any, tables: dict[str, Any]) -> None:
        self._transaction = transaction
        self._tables = tables

    def close(self) -> None:
        """Drop the transaction: even after its end, it occupies a reader slot until it is freed."""
        self._transaction = None

    @property
    def id(self) -> int:
        """The number of the last committed transaction, or of this one if it writes."""
        number: int = self._transaction.id()
        return number

    def get(self, table: str, key: bytes) -> bytes | None:
        """Return the value of a key, None when there is none."""
        value: bytes | None = self._transaction.get(key, db=self._tables[table])
        return value

    def from_key(self, table: str, key: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield keys and values in order, from the first key not below `key`."""
        cursor = self._transaction.cursor(db=self._tables[table])
        if cursor.set_range(key) if key else cursor.first():
            yield from cursor.iternext()

    def count(self, table: str) -> int:
        """Return how many keys a table has."""
        count: int = self._transaction.stat(db=self._tables[table])["entries"]
        return count

    def below(self, table: str, key: bytes) -> tuple[bytes, bytes] | None:
        """Return the greatest key below `key` and its value."""
        cursor = self._transaction.cursor(db=self._tables[table])
        found = cursor.prev() if cursor.set_range(key) else cursor.last()
        return cursor.item() if found else None


class Writing(Reading):
    """A change of a store, inside `Store.write()`."""

    def put(self, table: str, key: bytes, value: bytes) -> None:
        """Set a key."""
        self._transaction.put(key, value, db=self._tables[table])

    def delete(self, table: str, key: bytes) -> None:
        """Remove a key, if it is there."""
        self._transaction.delete(key, db=self._tables[table])

    def clear(self, table: str) -> None:
        """Remove all keys."""
        self._transaction.drop(self._tables[table], delete=False)

    def delete_prefix(self, table: str, prefix: bytes, *, first: bytes = b"") -> None:
        """Remove all keys that begin so, from `first` on."""
        cursor = self._transaction.cursor(db=self._tables[table])
        found = cursor.set_range(first or prefix)
        while found and cursor.key().startswith(prefix):
            found = cursor.delete()


class Store:
    """One LMDB environment: a directory with some tables of bytes to bytes, sorted by key.

    Reads may come from any thread, writes from one thread at a time.
    """

    def __init__(
        self,
        path: Path,
        tables: Sequence[str],
        *,
        map_bytes: int = TEBIBYTE,
        read_only: bool = False,
    ) -> None:
        self.path = path
        self._file = str(path / DATA_FILE)
        is_new = not path.is_dir()
        try:
            if not read_only:
                path.mkdir(parents=True, exist_ok=True, mode=0o700)
            self._environment = Environment(
                path, tables, map_bytes=map_bytes, readers_max=READERS_MAX, read_only=read_only
            )
            if is_new:
                _sync_directory(path)
                _sync_directory(path.parent)
            self._size_seen = self._file_size()
        except (LmdbError, OSError) as error:
            raise _explained(error, path) from error

    def _file_size(self) -> int:
        return os.stat(self._file).st_size  # noqa: PTH116  before each look, and a path is slow

    def _check_file(self) -> None:
        """Raise DamagedFileError when the file is gone or shorter than it was.

        LMDB never makes it shorter, and reading a page beyond its end would kill this program.
        """
        seen = self._size_seen  # first: another thread may see it grow meanwhile
        try:
            size = self._file_size()
        except FileNotFoundError as error:
            raise DamagedFileError(
                f"{self.path} is corrupted: {error}", hint=_DAMAGED_HINT
            ) from error
        except OSError as error:
            raise _explained(error, self.path) from error
        if size < seen:
            raise DamagedFileError(
                f"{self.path} is corrupted: it was truncated from {seen} to {size} bytes",
                hint=_DAMAGED_HINT,
            )
        if size > seen:
            self._size_seen = max(size, self._size_seen)

    @property
    def map_bytes(self) -> int:
        """The most it can hold; less than asked for where address space is short."""
        return self._environment.map_bytes

    @contextmanager
    def read(self) -> Iterator[Reading]:
        """See one snapshot. Raises StoreError when the disk refuses, DamagedFileError for a bad file."""
        self._check_file()
        try:
            with (
                self._environment.begin() as transaction,
                closing(Reading(transaction, self._environment.tables)) as reading,
            ):
                yield reading
        except (LmdbError, SystemError, OSError) as error:
            raise _explained(error, self.path) from error

    @contextmanager
    def write(self) -> Iterator[Writing]:
        """Change it; on disk when this returns. An exception undoes all. Raises as `read` does."""
        self._check_file()
        try:
            with self._environment.begin(write=True) as transaction:
                yield Writing(transaction, self._environment.tables)
        except (LmdbError, SystemError, OSError) as error:
            raise _explained(error, self.path) from error
        self._check_file()  # to know how large it has become

    def free_dead_readers(self) -> None:
        """Give back the reader slots of processes that were killed."""
        self._environment.free_dead_readers()

    def close(self) -> None:
        """Close it. Nothing may be reading."""
        self._environment.close()


def _explained(error: Exception, path: Path) -> StoreError:
    if is_damage(error):
        return DamagedFileError(f"{path} is corrupted: {error}", hint=_DAMAGED_HINT)
    told = "is full" if isinstance(error, MapFull) else f"cannot be used: {error}"
    return StoreError(f"{path} {told}", hint=next_step(error, path))


def _sync_directory(path: Path) -> None:
    """Make a new name survive a power cut; LMDB syncs its file but not the directory."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
