"""Copies the records that a `DayStore` is missing from other members.

A node that joined, was wiped or received the replicated state as a snapshot has not seen the older
commands. It compares each day's record count and checksum with every other member and fetches the
days that differ. An unresponsive member may hold the missing records, so it is retried until it
responds.
"""

import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping
from datetime import datetime
from typing import Any, Final

from croncord.clock import Clock
from croncord.errors import CronCordError
from croncord.logs.history.day_store import DayStore

FIRST_PAUSE_SECONDS: Final = 1.0
RETRY_SECONDS: Final = 5.0

_log = logging.getLogger(__name__)


class PeerSync(ABC):
    """Syncs in rounds: periodically, and whenever records are known to be missing."""

    def __init__(
        self,
        store: DayStore[Any],
        *,
        clock: Clock,
        addresses: Callable[[], Mapping[str, str]],
        oldest: Callable[[], datetime],
        pause_seconds: float,
    ) -> None:
        """`addresses` returns the other members by name, `oldest` the start of retention."""
        self._store = store
        self._clock = clock
        self._addresses = addresses
        self._oldest = oldest
        self._pause_seconds = pause_seconds

    @abstractmethod
    async def _days_at(self, address: str) -> dict[str, tuple[int, int]]:
        """Return another node's record count and checksum for each day."""

    @abstractmethod
    async def _fill_day(self, address: str, day: str) -> int:
        """Copy a day's missing records and return their number."""

    async def run(self) -> None:
        """Sync until cancelled."""
        self._store.is_filling = True
        await self._clock.sleep(FIRST_PAUSE_SECONDS)
        answered: set[str] = set()
        begun = self._clock.monotonic()
        while True:
            if (
                self._store.lacks_rows.is_set()
                or self._clock.monotonic() > begun + self._pause_seconds
            ):
                self._store.is_filling |= self._store.lacks_rows.is_set()
                self._store.lacks_rows.clear()
                answered = set()
                begun = self._clock.monotonic()
            answered |= await self.fill(answered)
            self._store.is_filling = False
            await self._clock.sleep(RETRY_SECONDS)

    async def fill(self, known: Collection[str] = ()) -> set[str]:
        """Query each member not in `known` once; return the names of those that responded."""
        answered = set()
        for name, address in self._addresses().items():
            if name in known:
                continue
            try:
                count = await self._fill_from(address)
            except CronCordError as error:
                _log.info("could not copy %s records from %s: %s", self._store.NAME, name, error)
                continue
            answered.add(name)
            if count:
                _log.info("copied %d %s records from %s", count, self._store.NAME, name)
        return answered

    async def _fill_from(self, address: str) -> int:
        theirs = await self._days_at(address)
        await self._store.flush()
        ours = await self._store.days()
        oldest = f"{self._oldest():%Y%m%d}"
        differing = [day for day in theirs if day >= oldest and ours.get(day) != theirs[day]]
        return sum([await self._fill_day(address, day) for day in sorted(differing, reverse=True)])
