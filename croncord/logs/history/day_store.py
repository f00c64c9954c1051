"""Base class for the run history and the audit log: an LMDB table of records by UTC day.

Writes use group commit, and reads include pending writes. Nodes compare each day's record count and
checksum and copy what they lack. While disk writes fail, a limited number of records is buffered in
memory. Dropped records are fetched from another node later.
"""

import asyncio
import logging
import zlib
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from itertools import islice, takewhile
from pathlib import Path
from typing import ClassVar, Final, Generic, Self, TypeVar

from croncord.errors import StoreError
from croncord.logs.group_commit import GroupWriter
from croncord.logs.start_check import set_aside_if_cut_short
from croncord.logs.store import Store

Row = TypeVar("Row")

WAITING_MAX: Final = 20_000
"""Records buffered while disk writes fail: about 20 MB of run history."""
BATCH_RECORDS: Final = 2000
"""This many waiting records are committed without regard to the spacing."""
FLUSH_SECONDS: Final = 1.0

_log = logging.getLogger(__name__)


class DayStore(ABC, Generic[Row]):
    """A table of records by day. Use it only on the event loop's thread."""

    NAME: ClassVar[str]
    """The store's name in messages."""
    TABLE: ClassVar[str]
    """The table that holds the records. Its keys sort by time."""
    SPACING_SECONDS: ClassVar[float] = 0.0
    """The time between two commits that nobody waits for."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._waiting: dict[bytes, Row] = {}
        self._in_flight: Mapping[bytes, Row] = {}
        self._writer = GroupWriter(
            f"{self.NAME} writer",
            collect=self._collect,
            commit=self._commit,
            settle=self._settle,
            relieve=self._relief,
        )
        self.lacks_rows = asyncio.Event()
        """Set when records are known to be missing and must be copied from another node."""
        self.is_filling = False
        """Whether `PeerSync` has yet to ask each member, after a start or after `lacks_rows`."""
        self._day_counts: dict[str, tuple[int, int]] = {}
        """Cached results of `days`, for days that have not changed since."""
        self._day_changes: Counter[str] = Counter()

    @classmethod
    async def start(cls, path: Path) -> Self:
        """Open the store, first moving a corrupted file aside. Raises StoreError."""

        def prepare() -> Store:
            set_aside_if_cut_short(path)
            return cls._open(path)

        return cls(await asyncio.to_thread(prepare))

    @classmethod
    def _open(cls, path: Path) -> Store:
        return Store(path, [cls.TABLE])

    async def stop(self) -> None:
        """Flush pending writes and close the store."""
        await self._writer.close()
        self._store.close()

    @property
    def failure(self) -> StoreError | None:
        """The current write error, if any."""
        return self._writer.failure

    async def flush(self) -> None:
        """Wait until all pending writes are on disk. Raises StoreError if they never will be."""
        await self._writer.flush()

    async def try_to_flush(self) -> None:
        """Flush for work that reads the disk and must go on even if it is full; see `failure`."""
        with suppress(TimeoutError, StoreError):
            async with asyncio.timeout(FLUSH_SECONDS):
                await self.flush()

    async def days(self) -> dict[str, tuple[int, int]]:
        """Return the record count and checksum on disk for each UTC day (`YYYYMMDD`)."""
        found: dict[str, tuple[int, int]] = {}
        while (day := self._next_day(max(found, default=""))) is not None:
            known = self._day_counts.get(day)
            changes = self._day_changes[day]
            if known is None:
                known = await asyncio.to_thread(self._count, day)
                if changes == self._day_changes[day]:
                    self._day_counts[day] = known
            found[day] = known
        return found

    def rows(self, first: bytes, last: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return keys and packed records on disk, from `first` to `last` (exclusive)."""
        with self._store.read() as reading:
            found = takewhile(lambda item: item[0] < last, reading.from_key(self.TABLE, first))
            return list(islice(found, limit))

    @staticmethod
    @abstractmethod
    def _day_of(key: bytes) -> str:
        """Return a record's UTC day as `YYYYMMDD`."""

    @staticmethod
    @abstractmethod
    def _day_keys(day: str) -> tuple[bytes, bytes]:
        """Return a day's key range, with an exclusive end."""

    @abstractmethod
    def _commit(self, batch: Mapping[bytes, Row]) -> None:
        """Write records in the writer's thread. May be retried. Raises StoreError."""

    def _relief(self) -> Callable[[], None] | None:
        """Return a function that frees space on a full disk, if any pending write would."""
        return None

    def _write(self, rows: Mapping[bytes, Row]) -> None:
        """Queue records for the next commit."""
        if rows:
            self._waiting |= rows
            self._changed(rows)
            self._writer.kick(self.SPACING_SECONDS if len(self._waiting) < BATCH_RECORDS else 0.0)

    def _let_go(self) -> None:
        """Drop the records beyond `WAITING_MAX` while disk writes fail."""
        excess = len(self._waiting) - WAITING_MAX
        if excess > 0 and self._writer.failure is not None:
            for key in list(islice(self._waiting, excess)):
                del self._waiting[key]
            _log.error(
                "dropped %d %s records because they cannot be written to disk", excess, self.NAME
            )
            self.lacks_rows.set()

    def _changed(self, keys: Iterable[bytes]) -> None:
        """Invalidate the cached counts for the days of these keys."""
        for day in {self._day_of(key) for key in keys}:
            self._day_counts.pop(day, None)
            self._day_changes[day] += 1

    def _next_day(self, after: str) -> str | None:
        with self._store.read() as reading:
            start = self._day_keys(after)[1] if after else b""
            first = next(reading.from_key(self.TABLE, start), None)
            return None if first is None else self._day_of(first[0])

    def _count(self, day: str) -> tuple[int, int]:
        first, last = self._day_keys(day)
        count = check = 0
        with self._store.read() as reading:
            for key, value in reading.from_key(self.TABLE, first):
                if key >= last:
                    break
                count += 1
                check ^= zlib.crc32(value)
        return count, check

    def _collect(self) -> Mapping[bytes, Row] | None:
        if not self._waiting:
            return None
        self._in_flight, self._waiting = self._waiting, {}
        return self._in_flight

    def _settle(self, batch: Mapping[bytes, Row]) -> None:
        self._in_flight = {}
        self._changed(batch)
