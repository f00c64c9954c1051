"""LMDB environments and error classification. No other module imports `lmdb`.

It uses engine 0.9 and syncs every commit.

A map covers its file and some room to grow. All maps share the process's address space, which is
only 512 GiB on some arm64 kernels. Enlarging a map would invalidate its transactions, so that
happens while there is none, long before the room is used up.

If writing the meta page fails, LMDB restores the old state and rejects all operations until the
file is reopened (`MDB_PANIC`). The file is intact, so this module reopens it as soon as no
transaction uses it.
"""

import errno
import os
import resource
import shutil
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import lmdb

from croncord.storage.lock_table import DATA_FILE, LockTable, lock_table

LmdbError = lmdb.Error
MapFull = lmdb.MapFullError

ROOM_BYTES_MAX: Final = 4 << 30
_ROOM_BYTES_MIN: Final = 16 << 20
_ADDRESS_SHARES: Final = 64
"""A node has up to about 20 maps, so their room takes a third of a limited address space."""
_BUSY_SECONDS: Final = 10.0
_BROKEN: Final = (lmdb.CorruptedError, lmdb.PageNotFoundError, lmdb.InvalidError)
_NO_SPACE: Final = {errno.ENOSPC, errno.EDQUOT}
_NO_ACCESS: Final = {errno.EACCES, errno.EPERM, errno.EROFS}
_NO_RESOURCE: Final = {errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN, errno.ENOLCK}


class Environment:
    """An LMDB environment with named tables. Any thread may begin a transaction."""

    def __init__(
        self,
        path: Path,
        tables: Sequence[str],
        *,
        readers_max: int,
        readahead: bool = True,
        read_only: bool = False,
    ) -> None:
        """Open the environment. Raises LmdbError or OSError."""
        self._path = path
        self._names = tables
        self._readers_max = readers_max
        self._room_bytes = _room_bytes(path)
        self._readahead = readahead
        self._read_only = read_only
        self._changed = threading.Condition()
        self._users = 0
        self._is_closed = False
        self._lock_table: LockTable | None = None
        self._environment: Any = None
        """None after a panic or a failure to enlarge the map, until the next transaction reopens it."""
        self.tables: dict[str, Any] = {}
        """Table handles. Look them up inside a transaction, because reopening replaces them."""
        self._open()

    def _open(self) -> None:
        table = lock_table(self._path)
        with table.linked() as links:
            try:
                environment = self._map(links)
            except LmdbError as error:
                error.args = (str(error).replace(links, str(self._path)),)
                raise
        try:
            self.tables = {
                name: environment.open_db(name.encode(), create=not self._read_only)
                for name in self._names
            }
        except BaseException:
            # If it stayed open, this process could not open it again.
            environment.close()
            raise
        self._environment = environment
        self._lock_table = table
        self._page_bytes: int = environment.stat()["psize"]

    def _map(self, directory: str) -> Any:
        return lmdb.open(
            directory,
            map_size=self._map_bytes(),
            max_dbs=len(self._names),
            max_readers=self._readers_max,
            mode=0o600,
            readonly=self._read_only,
            readahead=self._readahead,
            sync=True,
            metasync=True,
            writemap=False,
            lib_version=0,
        )

    def _map_bytes(self) -> int:
        file = self._path / DATA_FILE
        return self._room_bytes + (file.stat().st_size if file.exists() else 0)

    def _keep_room(self) -> None:
        """Enlarge the map if half of its room is used. Requires the lock, and no transaction."""
        info = self._environment.info()
        used_bytes = (info["last_pgno"] + 1) * self._page_bytes
        if info["map_size"] - used_bytes >= self._room_bytes // 2:
            return
        try:
            self._environment.set_mapsize(self._map_bytes())
        except LmdbError:
            self._environment.close()  # it has lost its old map
            self._environment = None
            raise

    @contextmanager
    def begin(self, *, write: bool = False) -> Iterator[Any]:
        """Yield a transaction that commits and syncs on exit, or aborts on an exception.

        Raises LmdbError. After MapFull, the next transaction has more room.
        """
        transaction = self._begin(write=write)
        try:
            with transaction:
                yield transaction
        except MapFull:
            self._room_bytes *= 2
            raise
        finally:
            self._leave()

    def _begin(self, *, write: bool) -> Any:
        while True:
            with self._changed:
                if self._environment is None:
                    self._open()
                if not self._users:
                    self._keep_room()
                environment = self._environment
                self._users += 1
            try:
                return environment.begin(write=write)
            except lmdb.PanicError:
                self._leave()
                self._close_after_panic(environment)
            except BaseException:
                self._leave()
                raise

    def _leave(self) -> None:
        with self._changed:
            self._users -= 1
            self._changed.notify_all()

    def _close_after_panic(self, environment: Any) -> None:
        """Close a panicked environment once it has no transactions. Raises LmdbError."""
        with self._changed:
            self._changed.wait_for(
                lambda: not self._users or self._environment is not environment, _BUSY_SECONDS
            )
            if self._environment is not environment:
                return
            if self._users:
                raise lmdb.PanicError("cannot reopen the database file while a reader is using it")
            self._environment = None
            environment.close()

    def read_all_pages(self) -> None:
        """Read every page in use, including the list of free pages, which only a writer needs.

        Raises LmdbError, or crashes the process, if the file is truncated.
        """
        source, sink = os.pipe()  # a write to /dev/null would not read the pages
        draining = threading.Thread(target=_drain, args=(source,))
        draining.start()
        try:
            self._environment.copyfd(sink, compact=True)
        finally:
            os.close(sink)
            draining.join()

    def free_dead_readers(self) -> None:
        """Release the reader slots of killed processes."""
        with self._changed:
            if self._environment is not None and not self._is_closed:
                self._environment.reader_check()

    def close(self) -> None:
        """Close the environment. No reader may be active."""
        with self._changed:
            self._is_closed = True
            if self._environment is not None:
                self._environment.close()
            self._lock_table = None


def _room_bytes(path: Path) -> int:
    """Return how far a map reaches beyond its file. Raises OSError."""
    room = min(ROOM_BYTES_MAX, shutil.disk_usage(path).total)
    address_limit, _ = resource.getrlimit(resource.RLIMIT_AS)
    if address_limit != resource.RLIM_INFINITY:
        room = min(room, address_limit // _ADDRESS_SHARES)
    return max(room, _ROOM_BYTES_MIN)  # some file systems report a size of 0


def _drain(descriptor: int) -> None:
    with os.fdopen(descriptor, "rb") as pipe:
        while pipe.read(1 << 20):
            pass


def is_corruption(error: BaseException) -> bool:
    """Whether the error indicates corrupt data rather than a failed operation."""
    if isinstance(error, SystemError):
        # py-lmdb's cursor wraps errors: "returned a result with an exception set".
        return error.__cause__ is None or is_corruption(error.__cause__)
    return isinstance(error, _BROKEN)


def is_full(error: BaseException) -> bool:
    """Whether the disk is full or the user's quota is exhausted."""
    return _code(error) in _NO_SPACE


def is_resource_error(error: BaseException) -> bool:
    """Whether the process lacks a resource or permission, so the file may be intact."""
    if isinstance(error, (MemoryError, lmdb.ReadersFullError)):
        return True
    return _code(error) in _NO_SPACE | _NO_ACCESS | _NO_RESOURCE


def _code(error: BaseException) -> int | None:
    return error.errno if isinstance(error, OSError) else getattr(error, "code", None)


def next_step(error: Exception, path: Path) -> str:
    """Return the hint for an error that is not corruption."""
    if isinstance(error, MapFull):
        return "The node enlarges the file's memory map and tries again."
    if isinstance(error, lmdb.MemoryError):
        return (
            "The data files do not fit into the process's address space. Raise `ulimit -v`, or LimitAS= in the "
            "systemd unit. If neither is set, the limit is the kernel's (512 GiB on some arm64 hosts): keep fewer runs and logs."
        )
    if is_full(error):
        return f"Free up space on the disk that contains {path}."
    if _code(error) in _NO_ACCESS or isinstance(error, lmdb.ReadonlyError):
        return f"Give the user that runs this node write access to {path}. Check its owner with `ls -ld`."
    return f"Check the disk that contains {path}. Run `dmesg` to look for I/O errors."
