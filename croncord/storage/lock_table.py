"""LMDB lock tables in memory instead of in `lock.mdb`.

Every transaction writes the lock table through a memory map. If that maps a file, a full
copy-on-write file system kills the process with SIGBUS, even if the file is preallocated.

Other processes cannot find a table in memory. To read an environment that is in use, a process must
inherit the table's descriptor, because the writer otherwise reuses pages that are being read.
"""

import os
import tempfile
import threading
import weakref
from contextlib import suppress
from pathlib import Path
from typing import Final

from croncord.storage.memory_file import create_memory_file

DATA_FILE: Final = "data.mdb"

_DESCRIPTORS: Final = Path("/proc/self/fd")
_LINK_PLACES: Final = ("/dev/shm", "/tmp")  # noqa: S108  used only through `tempfile`
_PREFIX: Final = "croncord-lmdb-"


def has_data(path: Path) -> bool:
    """Whether an environment's file exists and is not empty. LMDB would initialize it otherwise."""
    file = path / DATA_FILE
    return file.exists() and file.stat().st_size > 0


class LockTable:
    """The lock table of one environment. It is closed when the last reference is dropped."""

    def __init__(self, directory: int, name: str) -> None:
        # While the directory is open, no other directory gets its inode number and thus this table.
        self._directory = os.dup(directory)
        weakref.finalize(self, os.close, self._directory).atexit = False
        if name in _inherited:
            self.descriptor = _inherited[name]
        else:
            self.descriptor = create_memory_file(name)
            weakref.finalize(self, os.close, self.descriptor).atexit = False

    def linked(self) -> tempfile.TemporaryDirectory[str]:
        """Create a directory for LMDB to open, with links to the data file and this table.

        LMDB has no option for the location of its lock file. Raises OSError.
        """
        directory = _DESCRIPTORS / str(self._directory)
        for place in _LINK_PLACES:
            with suppress(OSError):  # missing, read-only or full
                return self._link_in(Path(place), directory)
        return self._link_in(directory.readlink(), directory)

    def _link_in(self, place: Path, directory: Path) -> tempfile.TemporaryDirectory[str]:
        links = tempfile.TemporaryDirectory(prefix=_PREFIX, dir=place)
        try:
            Path(links.name, DATA_FILE).symlink_to(directory / DATA_FILE)
            Path(links.name, "lock.mdb").symlink_to(_DESCRIPTORS / str(self.descriptor))
        except OSError:
            links.cleanup()
            raise
        return links


_tables: Final[weakref.WeakValueDictionary[str, LockTable]] = weakref.WeakValueDictionary()
_tables_lock: Final = threading.Lock()
_inherited: Final[dict[str, int]] = {}


def lock_table(path: Path) -> LockTable:
    """Return this process's table for the environment in a directory. Raises OSError."""
    directory = os.open(path, os.O_PATH | os.O_DIRECTORY)
    try:
        status = os.fstat(directory)
        name = f"{_PREFIX}{status.st_dev}-{status.st_ino}"
        with _tables_lock:
            table = _tables[name] = _tables.get(name) or LockTable(directory, name)
        return table
    finally:
        os.close(directory)


def lock_tables(*paths: Path) -> dict[int, LockTable]:
    """Return the tables of the directories that exist, by descriptor. Raises OSError.

    Pass the descriptors to a child process, and keep the result until the child has exited.
    """
    tables = []
    for path in paths:
        with suppress(FileNotFoundError, NotADirectoryError):
            tables.append(lock_table(path))
    return {table.descriptor: table for table in tables}


def inherit_lock_tables() -> None:
    """Use the tables whose descriptors the parent process passed to this one."""
    with os.scandir(_DESCRIPTORS) as links:
        for link in links:
            name = Path(link).readlink().name.removeprefix("memfd:").removesuffix(" (deleted)")
            if name.startswith(_PREFIX):
                _inherited[name] = int(link.name)
