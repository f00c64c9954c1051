"""Search for the run just before or after another one, in the order of run lists."""

from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.runs.record import Run
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.service.runs.history import SAME_TIME_MAX, list_order, run_page
from croncord.state.state import ClusterState

_MILLISECOND: Final = timedelta(milliseconds=1)


def earliest(runs: Iterable[Run | None]) -> Run | None:
    return min(filter(None, runs), key=list_order, default=None)


class Neighbors:
    """Searches the active and finished runs that match a filter."""

    def __init__(self, state: ClusterState, ledger: RunHistory, where: RunFilter) -> None:
        self._state = state
        self._ledger = ledger
        self._where = where

    async def before(self, run: Run) -> Run | None:
        found = [it for it in await self._at(run.nominal_time) if list_order(it) < list_order(run)]
        if not found and (time := await self._newest_time(None, run.nominal_time)):
            found = await self._at(time)
        return max(found, key=list_order, default=None)

    async def after(self, run: Run) -> Run | None:
        found = (it for it in await self._at(run.nominal_time) if list_order(it) > list_order(run))
        return earliest(found) or await self.first_since(run.nominal_time + _MILLISECOND)

    async def first_since(self, since: datetime) -> Run | None:
        """Bisect the time range, because the history can only be read newest first."""
        time = await self._newest_time(since, None)
        if time is None:
            return None
        while earlier := await self._newest_time(since, time):
            middle = since + (earlier - since) / 2
            if in_first_half := await self._newest_time(since, middle):
                time = in_first_half
            else:
                since, time = middle, earlier
        return earliest(await self._at(time))

    async def _newest_time(self, since: datetime | None, until: datetime | None) -> datetime | None:
        found = await self._read(since, until, 1)
        return found[0].nominal_time if found else None

    async def _at(self, time: datetime) -> list[Run]:
        return await self._read(time, time + _MILLISECOND, SAME_TIME_MAX)

    async def _read(self, since: datetime | None, until: datetime | None, limit: int) -> list[Run]:
        where = replace(self._where, since=since, until=until)
        return await run_page(self._state, self._ledger, where, limit=limit, before="")
