"""Scheduled runs of the next 25 hours, minute by minute, and the busiest minutes."""

from collections.abc import Hashable, Iterable, Iterator
from datetime import datetime, timedelta
from itertools import islice, takewhile
from typing import Final

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.calendars import closed_by
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.schedule_preview import iso_utc
from croncord.domain.jobs.scheduled_times import ticks_after
from croncord.domain.model import Job
from croncord.operations.timeline import AheadAnswer, Collision, PlannedJob
from croncord.schedule.compile import is_spread
from croncord.state.state import ClusterState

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
            alike.setdefault((schedule_key(job), job.spec.calendars), []).append(position)
        groups = list(alike.values())
        minutes = [0] * (AHEAD_HOURS * 60)
        groups_at: dict[int, list[int]] = {}
        often = 0
        async for number, group in paced(enumerate(groups)):
            job = active[group[0]]
            ticks, calendars = await self._ticks_of(job), state.calendars_of(job)
            if ticks is None:
                often += len(group)
                continue
            if calendars:
                ticks = tuple([it async for it in paced(ticks) if not closed_by(calendars, it)])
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

    async def _ticks_of(self, job: Job) -> tuple[datetime, ...] | None:
        """Return the job's scheduled times, or None if there are too many."""
        if after_end_delay(job.spec):  # not cached, because every run changes it
            return tuple(ticks_between(job, self.hour, self.hour + timedelta(hours=AHEAD_HOURS)))
        key = schedule_key(job)
        if key not in self._ticks:
            end = self.hour + timedelta(hours=AHEAD_HOURS)
            wanted = islice(ticks_between(job, self.hour, end), _TICKS_MAX)
            found = tuple([tick async for tick in paced(wanted)])
            self._ticks[key] = None if len(found) == _TICKS_MAX else found
        return self._ticks[key]


def ticks_between(job: Job, start: datetime, end: datetime) -> Iterator[datetime]:
    """Iterate over the job's scheduled times from `start` to `end` (exclusive)."""
    if after_end_delay(job.spec):  # only its next time is known
        return iter([job.next_due] if job.next_due and start <= job.next_due < end else [])
    ticks = ticks_after(job.spec, job.id, job.anchor, start - timedelta(milliseconds=1))
    return takewhile(lambda tick: tick < end, ticks)


def schedule_key(job: Job) -> Hashable:
    """Return a key that only jobs with the same scheduled times share."""
    spec = job.spec
    text = " ".join(spec.schedule)
    own = job.id if is_spread(text) else ""
    anchor = job.anchor if "@every" in text.lower() else None
    if after_end_delay(spec):
        return (job.next_due,)
    return spec.schedule, spec.timezone, spec.dst, spec.start_at, spec.end_at, own, anchor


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
