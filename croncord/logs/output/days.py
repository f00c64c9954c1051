"""LMDB environments for log blocks: one per UTC day of the run ID, opened on demand.

LMDB files never shrink, so an expired day is deleted by removing its directory, and a day of which
few logs are left is replaced with a compact copy. A day with a corrupted file is moved aside, and
its logs are fetched from other nodes. Files that were moved aside are never deleted automatically.

A day can be removed and created again under the same name. Its generation counts the removals, so
that corruption found in one file never moves aside the file that replaced it.
"""

import logging
import os
import shutil
import threading
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from itertools import count, islice
from pathlib import Path
from typing import Final

from croncord.errors import StoreError
from croncord.logs.file_integrity import is_damaged
from croncord.logs.output.blocks import DAMAGED_HINT, DamagedError, DamagedFileError
from croncord.logs.output.keys import is_day
from croncord.logs.store import Store, sync_directory
from croncord.storage.lock_table import DATA_FILE
from croncord.storage.truncation import is_short

BLOCKS: Final = "blocks"
OPEN_MAX: Final = 16
"""Each open environment costs five file descriptors, address space and up to 2 MiB of memory."""
DAMAGED: Final = "damaged-"
"""Name prefix for the directory of a corrupted environment."""
_DROPPED = "dropped-"
_COMPACTED = "compacted-"
"""Name prefix of a complete copy that is about to replace its day."""
_SLACK_BYTES = 256 * 1024
_PIECES_AT_ONCE = 2000

_log = logging.getLogger(__name__)


class Days:
    """Pool of per-day environments. Thread-safe."""

    def __init__(self, root: Path, *, open_max: int = OPEN_MAX) -> None:
        self._root = root
        self._open_max = open_max
        self._lock = threading.Lock()
        self._stores: OrderedDict[str, Store] = OrderedDict()
        self._users: dict[Store, int] = {}
        self._expected: set[str] = set()
        """The days that were opened and not removed since."""
        self._generations: Counter[str] = Counter()
        self.on_loss: Callable[[], object] = lambda: None
        """Called, in any thread, when a day was moved aside or its directory has disappeared."""
        for copy in root.glob(f"{_COMPACTED}*"):
            day = root / copy.name.removeprefix(_COMPACTED)
            if day.is_dir():
                shutil.rmtree(copy, ignore_errors=True)
            else:
                copy.rename(day)
        for left in root.glob(f"{_DROPPED}*"):
            shutil.rmtree(left, ignore_errors=True)

    def names(self) -> list[str]:
        """Return the names of the days on disk, oldest first."""
        return sorted(filter(is_day, os.listdir(self._root)))  # noqa: PTH208 - paths are slow

    @contextmanager
    def existing(self, name: str) -> Iterator[Store | None]:
        """Borrow a day's environment briefly; yield None if it does not exist.

        If its file is corrupted, it is moved aside and DamagedError is raised.
        """
        with self._lock:
            loan = self._borrow(name) if self._is_on_disk(name) else None
        if loan is None:
            yield None
        else:
            yield from self._lend(name, *loan)

    @contextmanager
    def created(self, name: str) -> Iterator[Store]:
        """Like `existing`, but create the environment if there is none."""
        with self._lock:
            self._is_on_disk(name)  # reports a loss that the new directory would hide
            loan = self._borrow(name)
        yield from self._lend(name, *loan)

    def _lend(self, name: str, store: Store, generation: int) -> Iterator[Store]:
        try:
            yield store
        except DamagedError as error:
            if error.is_file:
                self.set_aside(name, generation, error.message)
            raise
        finally:
            self._release(store)

    def _is_on_disk(self, name: str) -> bool:
        """Check that a day's directory exists, and report its loss if not. Requires the lock."""
        if (self._root / name).is_dir():
            return True
        if name in self._expected:
            self._set_aside(name, "its directory has disappeared")
        return False

    def _borrow(self, name: str) -> tuple[Store, int]:
        """Return a day's environment, opened if necessary, and generation. Requires the lock."""
        store = self._stores.get(name)
        if store is None:
            try:
                store = self._stores[name] = self._open_making_room(self._root / name)
            except DamagedFileError as error:
                self._set_aside(name, error.message)
                raise
            self._expected.add(name)
        self._stores.move_to_end(name)
        self._users[store] = self._users.get(store, 0) + 1
        return store, self._generations[name]

    def _open_making_room(self, path: Path) -> Store:
        """Open an environment, at the expense of the idle days if necessary. Requires the lock."""
        try:
            return _open(path)
        except DamagedFileError:
            raise
        except StoreError:
            self._close_idle(keep=0)  # they hold address space and file descriptors
            return _open(path)

    def _release(self, store: Store) -> None:
        with self._lock:
            self._users[store] -= 1
            if not self._users[store]:
                del self._users[store]
                if store not in self._stores.values():
                    store.close()
            self._close_idle(keep=self._open_max)

    def _close_idle(self, *, keep: int) -> None:
        """Close the least recently used days, except those in use. Requires the lock."""
        idle = [name for name, store in self._stores.items() if store not in self._users]
        for name in idle[: max(0, len(self._stores) - keep)]:
            self._stores.pop(name).close()

    def generation(self, name: str) -> int | None:
        """Return the generation of a fully created day; None if it does not exist."""
        with self._lock:
            return self._generations[name] if self._is_on_disk(name) else None

    def set_aside(self, name: str, generation: int, cause: str) -> None:
        """Move a corrupted day aside, unless that generation is already gone."""
        with self._lock:
            if generation == self._generations[name]:
                self._set_aside(name, cause)

    def _set_aside(self, name: str, cause: str) -> None:
        _log.error("the run logs of day %s are unusable and are being moved aside: %s", name, cause)
        self._remove(name, name_aside(self._root / name))
        self.on_loss()

    def drop(self, name: str) -> None:
        """Delete a day. Its disk space is free when this returns."""
        path = self._root / f"{_DROPPED}{name}"
        shutil.rmtree(path, ignore_errors=True)
        with self._lock:
            self._remove(name, path)
        shutil.rmtree(path, ignore_errors=True)

    def compact(self, name: str, is_stopping: Callable[[], bool]) -> bool:
        """Replace a day that is mostly free space with a copy. Raises StoreError.

        Return False if that must be tried again, because the day is in use or the disk is too full.
        """
        copy = self._root / f"{_DROPPED}copy-{name}"
        old = self._root / f"{_DROPPED}{name}"
        try:
            with self.existing(name) as store:
                if store is None:
                    return True
                with store.read() as reading:
                    version = reading.id
                    used = reading.used_bytes(BLOCKS)
                if disk_bytes(store.path) <= 2 * used + _SLACK_BYTES:
                    return True
                if shutil.disk_usage(self._root).free < 2 * used + _SLACK_BYTES:
                    return False
                with self._lock:
                    target = self._open_making_room(copy)
                with closing(target):
                    is_complete = _copy(store, target, is_stopping)
                return is_complete and self._swap(store, version, copy, old)
        except OSError as error:
            raise StoreError(f"cannot compact {self._root / name}: {error}") from error
        finally:
            shutil.rmtree(copy, ignore_errors=True)
            shutil.rmtree(old, ignore_errors=True)

    def _swap(self, store: Store, version: int, copy: Path, old: Path) -> bool:
        """Put the copy in the place of a day that has not changed and has no other user."""
        name = store.path.name
        with self._lock:
            if self._stores.get(name) is not store or self._users[store] > 1:
                return False
            with store.read() as reading:
                if reading.id != version:
                    return False
            complete = self._root / f"{_COMPACTED}{name}"
            shutil.rmtree(complete, ignore_errors=True)
            copy.rename(complete)
            sync_directory(self._root)
            self._remove(name, old)
            complete.rename(store.path)
            sync_directory(self._root)
        return True

    def _remove(self, name: str, target: Path) -> None:
        """Close a day and rename its directory. Requires the lock."""
        self._generations[name] += 1
        self._expected.discard(name)
        store = self._stores.pop(name, None)
        if store is not None and store not in self._users:
            store.close()
        source = self._root / name
        if source.is_dir():
            source.rename(target)

    def disk_bytes(self) -> dict[str, int]:
        """Return each day's disk usage in bytes, oldest first."""
        return {name: disk_bytes(f"{self._root}/{name}") for name in self.names()}

    def tidy(self) -> None:
        """Detect removed days, close idle ones, and free the reader slots of killed processes."""
        with self._lock:
            for name in list(self._expected):
                self._is_on_disk(name)
            self._close_idle(keep=0)
            for store in self._stores.values():
                store.free_dead_readers()

    def close(self) -> None:
        """Close all environments. None may be in use."""
        with self._lock:
            while self._stores:
                self._stores.popitem()[1].close()


def _open(path: Path) -> Store:
    if path.is_dir() and is_short(path) and is_damaged(path):
        raise DamagedFileError(f"{path} is corrupted", hint=DAMAGED_HINT)
    return Store(path, [BLOCKS])


def _copy(source: Store, target: Store, is_stopping: Callable[[], bool]) -> bool:
    """Copy a day's blocks to a new environment. Return whether the copy is complete."""
    first = b""
    while not is_stopping():
        with source.read() as reading:
            pieces = list(islice(reading.from_key(BLOCKS, first), _PIECES_AT_ONCE))
        if not pieces:
            return True
        with target.write() as writing:
            for key, piece in pieces:
                writing.put(BLOCKS, key, piece)
        first = pieces[-1][0] + b"\0"
    return False


def name_aside(path: Path) -> Path:
    """Return an unused name for the directory of a corrupted environment."""
    target = path.with_name(f"{DAMAGED}{path.name}")
    for number in count(2):
        if not target.exists():
            return target
        target = path.with_name(f"{DAMAGED}{path.name}.{number}")
    raise AssertionError("unreachable: the numbers do not end")


def disk_bytes(directory: Path | str) -> int:
    """Return the disk usage of an environment. The budget asks for every day once a second."""
    try:
        return os.stat(f"{directory}/{DATA_FILE}").st_blocks * 512  # noqa: PTH116 - paths are slow
    except FileNotFoundError:
        return 0  # removed concurrently
