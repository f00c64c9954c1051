"""A table on this node's disk whose rows belong to UTC days: what ledger and audit trail have in common.

Rows are written in groups, and every read sees those that still wait. Nodes compare the number and a
checksum of each day's rows, and take from each other what they lack. While the disk refuses, so many
rows wait in memory and no more; what was let go of is fetched from another node later.
"""

import asyncio
import logging
import zlib
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from itertools import islice, takewhile
from pathlib import Path
from typing import ClassVar, Final, Generic, Self, TypeVar

from croncord.errors import StoreError
from croncord.logs.group_commit import GroupWriter
from croncord.logs.start_check import set_aside_if_cut_short
from croncord.logs.store import Store

Row = TypeVar("Row")

WAITING_MAX: Final = 20_000
"""Rows in memory for a disk that refuses them: some 20 MB of the ledger."""

_log = logging.getLogger(__name__)


class DayStore(ABC, Generic[Row]):
    """Called on the event loop's thread."""

    NAME: ClassVar[str]
    """For a message."""
    TABLE: ClassVar[str]
    """The table of the rows; keys sort by time."""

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
        """Set when rows are known to be missing here: another node has them."""
        self._day_counts: dict[str, tuple[int, int]] = {}
        """What `days` found, of days that have not changed since."""
        self._day_changes: Counter[str] = Counter()

    @classmethod
    async def start(cls, path: Path) -> Self:
        """Open the directory; a file that is broken is set aside first. Raises StoreError."""

        def prepare() -> Store:
            set_aside_if_cut_short(path)
            return cls._open(path)

        return cls(await asyncio.to_thread(prepare))

    @classmethod
    def _open(cls, path: Path) -> Store:
        return Store(path, [cls.TABLE])

    async def stop(self) -> None:
        """Write what waits and let go of the disk."""
        await self._writer.close()
        self._store.close()

    @property
    def failure(self) -> StoreError | None:
        """Why the disk refuses writes at present."""
        return self._writer.failure

    async def flush(self) -> None:
        """Return when everything put so far is on disk. Raises StoreError when it never will be."""
        await self._writer.flush()

    async def days(self) -> dict[str, tuple[int, int]]:
        """Return the number of rows on disk of each UTC day, `YYYYMMDD`, and their checksum."""
        found: dict[str, tuple[int, int]] = {}
        while (day := self._next_day(max(found, default=""))) is not None:
            known, changes = self._day_counts.get(day), self._day_changes[day]
            if known is None:
                known = await asyncio.to_thread(self._count, day)
                if changes == self._day_changes[day]:
                    self._day_counts[day] = known
            found[day] = known
        return found

    def rows(self, first: bytes, last: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return keys and packed rows on disk, oldest first, from `first` to below `last`."""
        with self._store.read() as reading:
            found = takewhile(lambda item: item[0] < last, reading.from_key(self.TABLE, first))
            return list(islice(found, limit))

    @staticmethod
    @abstractmethod
    def _day_of(key: bytes) -> str:
        """Return the UTC day of a row, `YYYYMMDD`."""

    @staticmethod
    @abstractmethod
    def _day_keys(day: str) -> tuple[bytes, bytes]:
        """Return the range of keys of a day: the first, and what all are below."""

    @abstractmethod
    def _commit(self, batch: Mapping[bytes, Row]) -> None:
        """Write rows; in the writer's thread, and perhaps again. Raises StoreError."""

    def _relief(self) -> Callable[[], None] | None:
        """Return what makes room on a full disk, if anything waits that does."""
        return None

    def _write(self, rows: Mapping[bytes, Row]) -> None:
        """Have rows written within the commit window."""
        if rows:
            self._waiting |= rows
            self._changed(rows)
            self._writer.kick()

    def _let_go(self) -> None:
        """Keep no more rows in memory than the limit while the disk refuses them."""
        excess = len(self._waiting) - WAITING_MAX
        if excess > 0 and self._writer.failure is not None:
            for key in list(islice(self._waiting, excess)):
                del self._waiting[key]
            _log.error(
                "dropped %d %s records because they cannot be written to disk", excess, self.NAME
            )
            self.lacks_rows.set()

    def _changed(self, keys: Iterable[bytes]) -> None:
        """Forget what was counted of the days of these rows."""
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
