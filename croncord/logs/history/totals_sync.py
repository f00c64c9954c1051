"""Maintains the daily totals: fills them from the history and the other members, and expires them."""

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping
from datetime import datetime
from typing import Final

from croncord.clock import Clock
from croncord.domain.runs.record import milliseconds
from croncord.domain.totals import KEPT_DAYS
from croncord.errors import CronCordError, StoreError
from croncord.logs.history.totals import TotalsStore
from croncord.logs.history.totals_cell import DAY_MS
from croncord.protocol.peers import Peers

ROUND_SECONDS: Final = 6 * 3600
RETRY_SECONDS: Final = 10.0
_SHARES: Final = 28
"""Each round verifies one share of the days, which covers all of them in a week."""

_log = logging.getLogger(__name__)


class TotalsSync:
    """Works in rounds: at startup, periodically, and whenever runs are known to be missing."""

    def __init__(
        self,
        totals: TotalsStore,
        peers: Peers,
        *,
        clock: Clock,
        ages: Clock,
        addresses: Callable[[], Mapping[str, str]],
    ) -> None:
        """`ages` is the clock for retention. `addresses` returns the other members by name."""
        self._totals = totals
        self._peers = peers
        self._clock = clock
        self._ages = ages
        self._addresses = addresses
        self._started_at: datetime | None = clock.now()

    async def run(self) -> None:
        """Work until cancelled. A member that does not respond is asked until it does."""
        totals = self._totals
        totals.lacks_runs.set()
        while True:
            totals.is_copying = totals.lacks_runs.is_set()
            totals.lacks_runs.clear()
            end = self._clock.monotonic() + ROUND_SECONDS
            try:
                answered = await self.round()
            except StoreError as error:
                _log.warning("cannot update the daily totals yet: %s", error)
                answered = set()
                end = self._clock.monotonic() + 6 * RETRY_SECONDS
            totals.is_copying = False
            while not totals.lacks_runs.is_set() and (left := end - self._clock.monotonic()) > 0:
                is_done = answered.issuperset(self._addresses())
                await self._pause(left if is_done else RETRY_SECONDS)
                answered |= await self._copy(answered)

    async def round(self) -> set[str]:
        """Return the names of the members that responded. Raises StoreError."""
        now = milliseconds(self._clock.now())
        since, self._started_at = self._started_at, None
        await self._totals.declare_complete(min(now, milliseconds(since)) if since else now)
        await self._totals.count_history()
        await self._totals.delete_before(self._first_day())
        answered = await self._copy(())
        self._totals.is_copying = False
        for day in range(self._first_day(), self._first_day() + KEPT_DAYS + 2):
            if day % _SHARES == now // (1000 * ROUND_SECONDS) % _SHARES:
                await self._totals.verify(day)
        return answered

    async def _pause(self, seconds: float) -> None:
        waits = [self._clock.sleep(seconds), self._totals.lacks_runs.wait()]
        tasks = [asyncio.create_task(it) for it in waits]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()

    def _first_day(self) -> int:
        # One more, because a local day can begin on the UTC day before.
        return max(0, milliseconds(self._ages.now()) // DAY_MS - KEPT_DAYS - 1)

    async def _copy(self, known: Collection[str]) -> set[str]:
        answered = set()
        for name, address in self._addresses().items():
            try:
                if name not in known and await self._copy_from(address):
                    answered.add(name)
            except CronCordError as error:
                _log.info("could not copy the daily totals from %s: %s", name, error)
        return answered

    async def _copy_from(self, address: str) -> bool:
        """Return False if the member is still counting its own history."""
        theirs = await self._peers.totals_index(address)
        if theirs.complete_since_ms is None:
            return False
        ours = await self._totals.index()
        for day, checksum in sorted(theirs.checksums.items(), reverse=True):
            if day >= self._first_day() and checksum != ours.checksums.get(day):
                after = ""
                while (page := await self._peers.totals_page(address, (day, after))).cells:
                    await self._totals.put(page)
                    after = page.cells[-1][0]
        await self._totals.declare_complete(theirs.complete_since_ms)
        return True
