"""LMDB wrapper for logs, run history and the audit log: sorted tables of bytes to bytes.

Read transactions are short by construction: `read()` is a plain context manager for code that does
not await.
"""

import asyncio
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final, TypeVar

from croncord.errors import StoreError
from croncord.logs.output.blocks import DamagedFileError
from croncord.storage.lmdb_env import Environment, LmdbError, is_corruption, next_step
from croncord.storage.lock_table import DATA_FILE

READERS_MAX: Final = 512

_Result = TypeVar("_Result")
_DAMAGED_HINT = (
    "At the next start, the node moves the corrupted data aside and copies it from other nodes."
)


class Reading:
    """A snapshot of a store, valid inside `Store.read()` or `Store.write()`."""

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
        value: bytes | None = self._transaction.get(key, db=self._tables[table])
        return value

    def from_key(self, table: str, key: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield keys and values in order, starting at `key`."""
        cursor = self._transaction.cursor(db=self._tables[table])
        if cursor.set_range(key) if key else cursor.first():
            yield from cursor.iternext()

    def count(self, table: str) -> int:
        count: int = self._transaction.stat(db=self._tables[table])["entries"]
        return count

    def page_bytes(self, table: str) -> int:
        """Return the page size, which is that of the host that created the file."""
        size: int = self._transaction.stat(db=self._tables[table])["psize"]
        return size

    def used_bytes(self, table: str) -> int:
        """Return the size of the pages that a table occupies."""
        stat: dict[str, int] = self._transaction.stat(db=self._tables[table])
        return stat["psize"] * (stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"])

    def below(self, table: str, key: bytes) -> tuple[bytes, bytes] | None:
        """Return the greatest key below `key` and its value."""
        cursor = self._transaction.cursor(db=self._tables[table])
        found = cursor.prev() if cursor.set_range(key) else cursor.last()
        return cursor.item() if found else None


class Writing(Reading):
    """A write transaction, valid inside `Store.write()`."""

    def put(self, table: str, key: bytes, value: bytes) -> None:
        self._transaction.put(key, value, db=self._tables[table])

    def delete(self, table: str, key: bytes) -> None:
        """Remove a key if it exists."""
        self._transaction.delete(key, db=self._tables[table])

    def clear(self, table: str) -> None:
        self._transaction.drop(self._tables[table], delete=False)

    def delete_prefix(self, table: str, prefix: bytes, *, first: bytes = b"") -> None:
        """Remove all keys with this prefix, starting at `first`."""
        cursor = self._transaction.cursor(db=self._tables[table])
        found = cursor.set_range(first or prefix)
        while found and cursor.key().startswith(prefix):
            found = cursor.delete()


class Store:
    """One LMDB environment: a directory of sorted tables of bytes to bytes.

    Any thread may read; only one at a time may write.
    """

    def __init__(self, path: Path, tables: Sequence[str], *, read_only: bool = False) -> None:
        self.path = path
        self._file = str(path / DATA_FILE)
        is_new = False
        try:
            if not read_only and not path.is_dir():
                path.mkdir(parents=True, mode=0o700)
                is_new = True
            self._environment = Environment(
                path, tables, readers_max=READERS_MAX, read_only=read_only
            )
            if is_new:
                sync_directory(path)
                sync_directory(path.parent)
            self._size_seen = self._file_size()
        except (LmdbError, OSError) as error:
            if is_new:  # the next attempt would report the remains as corrupted
                shutil.rmtree(path, ignore_errors=True)
            raise _store_error(error, path) from error

    def _file_size(self) -> int:
        return os.stat(self._file).st_size  # noqa: PTH116  before each look, and a path is slow

    def _check_file(self) -> None:
        """Raise DamagedFileError if the file is missing or has shrunk.

        LMDB never shrinks it, and reading a page beyond its end would crash the process.
        """
        seen = self._size_seen  # read first: another thread may see the file grow
        try:
            size = self._file_size()
        except FileNotFoundError as error:
            raise DamagedFileError(
                f"{self.path} is corrupted: {error}", hint=_DAMAGED_HINT
            ) from error
        except OSError as error:
            raise _store_error(error, self.path) from error
        if size < seen:
            raise DamagedFileError(
                f"{self.path} is corrupted: it was truncated from {seen} to {size} bytes",
                hint=_DAMAGED_HINT,
            )
        if size > seen:
            self._size_seen = max(size, self._size_seen)

    @contextmanager
    def read(self) -> Iterator[Reading]:
        """Open a read transaction. Raises StoreError, or DamagedFileError for a corrupted file."""
        self._check_file()
        try:
            with (
                self._environment.begin() as transaction,
                closing(Reading(transaction, self._environment.tables)) as reading,
            ):
                yield reading
        except (LmdbError, SystemError, OSError) as error:
            raise _store_error(error, self.path) from error

    async def inspect(self, work: Callable[[Reading], _Result]) -> _Result:
        """Run `work` in a read transaction, in another thread."""

        def read() -> _Result:
            with self.read() as reading:
                return work(reading)

        return await asyncio.to_thread(read)

    @contextmanager
    def write(self) -> Iterator[Writing]:
        """Open a write transaction, durable on exit. Rolls back on error; raises like `read`."""
        self._check_file()
        try:
            with self._environment.begin(write=True) as transaction:
                yield Writing(transaction, self._environment.tables)
        except (LmdbError, SystemError, OSError) as error:
            raise _store_error(error, self.path) from error
        self._check_file()  # record the new file size

    def free_dead_readers(self) -> None:
        """Release the reader slots of killed processes."""
        self._environment.free_dead_readers()

    def close(self) -> None:
        """Close the store. No read may be in progress."""
        self._environment.close()


def _store_error(error: Exception, path: Path) -> StoreError:
    if is_corruption(error):
        return DamagedFileError(f"{path} is corrupted: {error}", hint=_DAMAGED_HINT)
    return StoreError(f"{path} cannot be used: {error}", hint=next_step(error, path))


def sync_directory(path: Path) -> None:
    """Make a new directory entry durable; LMDB syncs its file but not the directory."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
