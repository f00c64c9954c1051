"""Rows of a store by days that this node lacks are taken from the others.

A node that joined, was wiped, or got the agreed state as a snapshot has not seen the older commands. The
number and a checksum of each day's rows are compared with every other node's; where they differ the day
is read. Who did not answer may be the one that has what is lacking: it is asked until it does.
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


class Filler(ABC):
    """Asks in rounds; a round begins after a while, and when rows are known to be lacking."""

    def __init__(
        self,
        store: DayStore[Any],
        *,
        clock: Clock,
        addresses: Callable[[], Mapping[str, str]],
        oldest: Callable[[], datetime],
        pause_seconds: float,
    ) -> None:
        """Take what to fill, from where, and how far back.

        `addresses` gives the other members by name, `oldest` the first instant of what is kept.
        """
        self._store = store
        self._clock = clock
        self._addresses = addresses
        self._oldest = oldest
        self._pause_seconds = pause_seconds

    @abstractmethod
    async def _days_at(self, address: str) -> dict[str, tuple[int, int]]:
        """Ask another node how many rows of each day it has, and their checksum."""

    @abstractmethod
    async def _fill_day(self, address: str, day: str) -> int:
        """Take the rows of a day that are lacking here; returns how many that were."""

    async def run(self) -> None:
        """Compare for ever; cancel to stop."""
        await self._clock.sleep(FIRST_PAUSE_SECONDS)
        answered: set[str] = set()
        begun = self._clock.monotonic()
        while True:
            if (
                self._store.lacks_rows.is_set()
                or self._clock.monotonic() > begun + self._pause_seconds
            ):
                self._store.lacks_rows.clear()
                answered, begun = set(), self._clock.monotonic()
            answered |= await self.fill(answered)
            await self._clock.sleep(RETRY_SECONDS)

    async def fill(self, known: Collection[str] = ()) -> set[str]:
        """Ask every member once, but for those in `known`; returns who answered."""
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
