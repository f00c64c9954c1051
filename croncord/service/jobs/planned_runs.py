"""Scheduled runs of the next 25 hours, minute by minute, and the busiest minutes."""

import asyncio
from array import array
from collections import Counter
from collections.abc import Hashable, Iterable
from datetime import datetime, timedelta
from itertools import chain, islice
from typing import Final

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.errors import ScheduleError
from croncord.operations.timeline import AheadAnswer, Collision, PlannedJob
from croncord.service.changed_jobs import ChangedJobs
from croncord.service.lookup import jobs_of
from croncord.service.state_client import StateClient
from croncord.state.business_days import timetables_stamp
from croncord.text.timestamps import iso_utc

AHEAD_HOURS: Final = 25
_TICKS_MAX: Final = 2 * 1440
_COLLISIONS: Final = 10
_RANKED: Final = 400
_COLLISION_JOBS: Final = 3
_TICKS_AT_ONCE: Final = 50
_GROUPS_AT_ONCE: Final = 20
_MINUTE: Final = timedelta(minutes=1)

_Minutes = bytes | None
"""The minute of each run as an array of 16-bit numbers, or None if there are too many runs."""


class PlannedRuns:
    """Counts from one full hour on. Jobs that run in the same minutes are counted together."""

    def __init__(self, client: StateClient, hour: datetime) -> None:
        self.hour = hour
        self._client = client
        self._lock = asyncio.Lock()
        self._by_timetable: dict[Hashable, _Minutes] = {}
        self._forget_jobs()

    def _forget_jobs(self) -> None:
        self._stamp = timetables_stamp(self._client.state)
        self._changed = ChangedJobs(self._client)
        self._by_job: dict[str, _Minutes] = {}
        self._groups: dict[_Minutes, set[str]] = {}

    async def count(self, job_ids: frozenset[str] | None, now: datetime) -> AheadAnswer:
        """Count the runs of these jobs, or of all jobs for None."""
        async with self._lock:
            await self._update()
            groups = self._groups_among(job_ids)
        often = len(groups.pop(None, ()))
        minutes = [0] * (AHEAD_HOURS * 60)
        groups_at: dict[int, list[int]] = {}
        for number, (packed, group) in enumerate(groups.items()):
            if not number % _GROUPS_AT_ONCE:
                await checkpoint()
            size = len(group)
            for minute in array("H", packed or b""):
                minutes[minute] += size
                groups_at.setdefault(minute, []).append(number)
        members = [*groups.values()]
        collisions = []
        async for times in paced(await _busiest(minutes, groups_at, self._minute_of(now))):
            collisions.append(self._collision(times, (members[it] for it in groups_at[times[0]])))
        since = iso_utc(self.hour)
        return AheadAnswer(since=since, minutes=minutes, often=often, collisions=collisions)

    def _groups_among(self, job_ids: frozenset[str] | None) -> dict[_Minutes, set[str]]:
        if job_ids is None:
            return {packed: group.copy() for packed, group in self._groups.items()}
        return {packed: ids for packed, group in self._groups.items() if (ids := group & job_ids)}

    def _collision(self, times: list[int], groups: Iterable[set[str]]) -> Collision:
        """Describe a minute. `groups` has each group once for each of its runs in that minute."""
        state = self._client.state
        runs = Counter(chain.from_iterable(groups))
        jobs = jobs_of(state, frozenset(runs.keys() & state.jobs.stamps.keys()))
        listed = [_short(job) for job in jobs for _ in range(runs[job.id])]
        at = iso_utc(self.hour + times[0] * _MINUTE)
        return Collision(at=at, times=len(times), launches=len(listed), jobs=listed)

    async def _update(self) -> None:
        if self._stamp != timetables_stamp(self._client.state):
            self._forget_jobs()
        async for job_id, job in self._changed.each():
            packed = b"" if job is None or job.spec.paused else await self._minutes_of(job)
            self._move(job_id, packed)

    def _move(self, job_id: str, packed: _Minutes) -> None:
        if (old := self._by_job.pop(job_id, b"")) != b"":
            self._groups[old].remove(job_id)
            if not self._groups[old]:
                del self._groups[old]
        if packed != b"":
            self._by_job[job_id] = packed
            self._groups.setdefault(packed, set()).add(job_id)

    async def _minutes_of(self, job: Job) -> _Minutes:
        timetable = Timetable(job, self._client.state.calendars)
        try:
            if after_end_delay(job.spec):  # not cached, because every run changes it
                return await self._allowed_minutes(timetable)
            if (key := timetable.key) not in self._by_timetable:
                self._by_timetable[key] = await self._allowed_minutes(timetable)
            return self._by_timetable[key]
        except ScheduleError:  # such as a stored time zone that only other nodes know
            return b""

    async def _allowed_minutes(self, timetable: Timetable) -> _Minutes:
        end = self.hour + timedelta(hours=AHEAD_HOURS)
        ticks = islice(timetable.between(self.hour, end), _TICKS_MAX)
        minutes = array("H")
        count = 0
        while batch := [*islice(ticks, _TICKS_AT_ONCE)]:
            count += len(batch)
            allowed = filter(timetable.allows, batch) if timetable.calendars else batch
            minutes.extend(map(self._minute_of, allowed))
            await checkpoint()
        return None if count == _TICKS_MAX else minutes.tobytes()

    def _minute_of(self, at: datetime) -> int:
        return (at - self.hour) // _MINUTE


async def _busiest(
    minutes: list[int], groups_at: dict[int, list[int]], first: int
) -> list[list[int]]:
    """Return the minutes from `first` on with the most runs; minutes with the same jobs together."""
    busy = (it for it in groups_at if it >= first and minutes[it] >= _COLLISION_JOBS)
    together: dict[tuple[int, ...], list[int]] = {}
    async for minute in paced(sorted(busy, key=lambda it: (-minutes[it], it))[:_RANKED]):
        together.setdefault(tuple(groups_at[minute]), []).append(minute)
    return list(together.values())[:_COLLISIONS]


def _short(job: Job) -> PlannedJob:
    return PlannedJob(id=job.id, name=job.name, schedule=list(job.spec.schedule))
