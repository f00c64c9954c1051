"""Scheduled runs of the next 25 hours, minute by minute, and the busiest minutes."""

from collections.abc import Hashable, Iterable
from datetime import datetime, timedelta
from itertools import islice
from typing import Final

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.operations.timeline import AheadAnswer, Collision, PlannedJob
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

AHEAD_HOURS: Final = 25
_TICKS_MAX: Final = 2 * 1440
_COLLISIONS: Final = 10
_RANKED: Final = 400
_COLLISION_JOBS: Final = 3


class PlannedRuns:
    """Counts from one full hour on. Jobs with the same schedule and calendars are counted together."""

    def __init__(self, hour: datetime) -> None:
        self.hour = hour
        self._ticks: dict[Hashable, tuple[datetime, ...] | None] = {}

    async def count(self, state: ClusterState, jobs: Iterable[Job], now: datetime) -> AheadAnswer:
        """Count the runs. `jobs` must not change meanwhile."""
        active = [job for job in jobs if not job.spec.paused]
        alike: dict[Hashable, list[int]] = {}
        async for position, job in paced(enumerate(active)):
            alike.setdefault(Timetable(job, state.calendars).key, []).append(position)
        groups = list(alike.values())
        minutes = [0] * (AHEAD_HOURS * 60)
        groups_at: dict[int, list[int]] = {}
        often = 0
        async for number, group in paced(enumerate(groups)):
            ticks = await self._ticks_of(Timetable(active[group[0]], state.calendars))
            if ticks is None:
                often += len(group)
                continue
            for minute in map(self._minute_of, ticks):
                minutes[minute] += len(group)
                groups_at.setdefault(minute, []).append(number)
        collisions = []
        listed: dict[int, PlannedJob] = {}
        for times in await _busiest(minutes, groups_at, self._minute_of(now)):
            await checkpoint()
            positions = sorted(it for number in groups_at[times[0]] for it in groups[number])
            listed |= {it: _short(active[it]) async for it in paced({*positions} - listed.keys())}
            collisions.append(
                Collision(
                    at=iso_utc(self.hour + timedelta(minutes=times[0])),
                    times=len(times),
                    launches=len(positions),
                    jobs=[listed[position] for position in positions],
                )
            )
        since = iso_utc(self.hour)
        return AheadAnswer(since=since, minutes=minutes, often=often, collisions=collisions)

    def _minute_of(self, at: datetime) -> int:
        return int((at - self.hour).total_seconds()) // 60

    async def _ticks_of(self, timetable: Timetable) -> tuple[datetime, ...] | None:
        """Return the allowed scheduled times, or None if there are too many."""
        key, end = timetable.key, self.hour + timedelta(hours=AHEAD_HOURS)
        if after_end_delay(timetable.job.spec):  # not cached, because every run changes it
            return tuple(filter(timetable.allows, timetable.between(self.hour, end)))
        if key not in self._ticks:
            wanted = islice(timetable.between(self.hour, end), _TICKS_MAX)
            found = tuple([tick async for tick in paced(wanted)])
            if len(found) == _TICKS_MAX:
                self._ticks[key] = None
            else:
                self._ticks[key] = tuple([it async for it in paced(found) if timetable.allows(it)])
        return self._ticks[key]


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
