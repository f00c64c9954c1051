"""Search for the run just before or after another one, in the order of run lists."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.runs.record import Run
from croncord.protocol.ports import RunFilter, RunHistory
from croncord.service.runs.history import SAME_TIME_MAX, list_order, run_page
from croncord.service.runs.stamps import job_runs_stamp
from croncord.service.state_client import StateClient

_MILLISECOND: Final = timedelta(milliseconds=1)
_POSITION_BYTES: Final = 250
_Position = tuple[datetime, datetime, str]
"""A value of `list_order`."""


def earliest(runs: Iterable[Run | None]) -> Run | None:
    return min(filter(None, runs), key=list_order, default=None)


class Neighbors:
    """Searches the active and finished runs that match a filter."""

    def __init__(
        self, state_client: StateClient, run_history: RunHistory, where: RunFilter
    ) -> None:
        """`where` names one job."""
        self._state = state_client.state
        self._cache = state_client.cache
        self._run_history = run_history
        self._where = where

    async def before(self, run: Run) -> Run | None:
        found = await self._at(run.nominal_time)
        found = found[: bisect_left(found, list_order(run))]
        if not found and (time := await self._newest_time(None, run.nominal_time)):
            found = await self._at(time)
        return self._first(reversed(found))

    async def after(self, run: Run) -> Run | None:
        found = await self._at(run.nominal_time)
        following = self._first(found[bisect_right(found, list_order(run)) :])
        return following or await self.first_since(run.nominal_time + _MILLISECOND)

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
                since = middle
                time = earlier
        return self._first(await self._at(time))

    async def _newest_time(self, since: datetime | None, until: datetime | None) -> datetime | None:
        found = await self._read(since, until, 1)
        return found[0].nominal_time if found else None

    async def _at(self, time: datetime) -> list[_Position]:
        """Return the runs of one scheduled time in order. A run group can have thousands."""
        key = ("run positions", self._where, time)
        stamp = job_runs_stamp(self._state, self._run_history, self._where.job_id)
        found: list[_Position] | None = self._cache.find(key, stamp)
        if found is None:
            runs = await self._read(time, time + _MILLISECOND, SAME_TIME_MAX)
            found = sorted(map(list_order, runs))
            if len(found) > 1:
                self._cache.put(key, stamp, found, _POSITION_BYTES * len(found))
        return found

    def _first(self, positions: Iterable[_Position]) -> Run | None:
        runs = (
            self._state.open_runs.get(it) or self._run_history.get(it) for _, _, it in positions
        )
        return next(filter(None, runs), None)

    async def _read(self, since: datetime | None, until: datetime | None, limit: int) -> list[Run]:
        where = replace(self._where, since=since, until=until)
        return await run_page(self._state, self._run_history, where, limit=limit, before="")
