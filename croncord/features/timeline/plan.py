"""Planned runs, and the times that calendars block, within a timeline's range."""

from collections.abc import Hashable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from itertools import islice, pairwise

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.calendar_model import CalendarSpec
from croncord.domain.calendars import named_hours
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.features.timeline.operations import Interval
from croncord.features.timeline.window import BAR_BYTES, RUNS_MAX, Window
from croncord.schedule import zone_info
from croncord.service.cache import Cache
from croncord.state.business_days import timetables_stamp
from croncord.state.runs.after_end import has_scheduled_run
from croncord.state.state import ClusterState

_FIRST_BYTES = 120


class Plan:
    """Plans from `now` to the end of the window. Jobs with equal schedules share the work."""

    def __init__(self, state: ClusterState, cache: Cache, window: Window, now: datetime) -> None:
        self._state = state
        self._cache = cache
        self._window = window
        self._start = max(window.start, now)
        self._blocked: dict[tuple[str, ...], list[Interval]] = {(): []}
        self._first: dict[Hashable, datetime | None] = {}
        self._first_by_job: dict[str, tuple[Job, datetime | None]] = {}
        if window.start >= now:  # `next_due` is no help there, and each refresh asks for the same
            key = ("timeline first runs", window)
            size = _FIRST_BYTES * len(state.jobs)
            self._first_by_job = cache.get(key, timetables_stamp(state), dict, size)
        self._ticks_from: dict[tuple[Hashable, datetime], list[datetime]] = {}
        self._bands: dict[tuple[Hashable, datetime], list[Interval]] = {}

    async def first(self, job: Job) -> datetime | None:
        """Return the time of the job's first planned run."""
        if job.spec.paused or self._state.paused or self._start >= self._window.end:
            return None
        if job.spec.schedule == ("@manual",):
            return None
        if due := _next_due_from(job, self._start):
            if due >= self._window.end:
                return None
            blocked = await self.blocked(job) if job.spec.calendars else None
            if not (blocked and any(it.start <= due < it.end for it in blocked)):
                return due
        known = self._first_by_job.get(job.id)
        if known is None or known[0] is not job:
            known = self._first_by_job[job.id] = job, await self._search_first(job)
        return known[1]

    async def _search_first(self, job: Job) -> datetime | None:
        await checkpoint()
        key = Timetable(job, self._state.calendars).key
        if key not in self._first:
            self._first[key] = next(self._ticks(job, self._start, await self.blocked(job)), None)
        return self._first[key]

    def awaits_end(self, job: Job) -> bool:
        is_ahead = self._start < self._window.end and not self._state.paused
        return is_ahead and bool(after_end_delay(job.spec)) and has_scheduled_run(self._state, job)

    async def runs(self, job: Job, duration: timedelta) -> list[Interval]:
        tick = await self.first(job)
        if tick is None:
            return []
        times = Timetable(job, self._state.calendars).key
        key = self._window.cache_key("plan", job.id)
        stamp = (times, self._window, tick, duration)
        planned: list[Interval] | None = self._cache.find(key, stamp)
        if planned is None:
            planned = await self._intervals(job, times, tick, duration)
            self._cache.put(key, stamp, planned, BAR_BYTES * len(planned))
        return planned

    async def _intervals(
        self, job: Job, times: Hashable, first: datetime, duration: timedelta
    ) -> list[Interval]:
        shared = (times, first)
        blocked = await self.blocked(job)
        if shared not in self._ticks_from:
            ticks = islice(self._ticks(job, first, blocked), RUNS_MAX + 1)
            self._ticks_from[shared] = [it async for it in paced(ticks)]
        if len(self._ticks_from[shared]) <= RUNS_MAX:
            return [Interval(start=it, end=it + duration) for it in self._ticks_from[shared]]
        if shared not in self._bands:
            self._bands[shared] = await self._band(job, first, blocked)
        return self._bands[shared]

    async def _band(
        self, job: Job, tick: datetime | None, blocked: Sequence[Interval]
    ) -> list[Interval]:
        band = []
        while tick is not None:
            await checkpoint()
            cell_end = self._window.cell(tick).end
            next_block = next((it.start for it in blocked if it.start > tick), cell_end)
            band.append(Interval(start=tick, end=min(cell_end, next_block)))
            tick = next(self._ticks(job, cell_end, blocked), None)
        return band

    async def blocked(self, job: Job) -> list[Interval]:
        if job.spec.calendars not in self._blocked:
            window = self._window
            timetable = Timetable(job, self._state.calendars)
            edges = {
                at async for it in paced(timetable.calendars) for at in _edges(it.spec, window)
            }
            inner = sorted(at for at in edges if window.start < at < window.end)
            found: list[Interval] = []
            async for start, end in paced(pairwise([window.start, *inner, window.end])):
                if timetable.blocked_by(start):
                    continues = found and found[-1].end == start
                    found.append(Interval(start=found.pop().start if continues else start, end=end))
            self._blocked[job.spec.calendars] = found
        return self._blocked[job.spec.calendars]

    def _ticks(self, job: Job, start: datetime, blocked: Sequence[Interval]) -> Iterator[datetime]:
        timetable = Timetable(job, self._state.calendars)
        for it in blocked:
            if start < it.start:
                yield from timetable.between(start, it.start)
            start = max(start, it.end)
        yield from timetable.between(start, self._window.end)


def _next_due_from(job: Job, start: datetime) -> datetime | None:
    """Return the job's `next_due` if that is known to be its first scheduled time from `start` on."""
    due = job.next_due
    spec = job.spec
    moved = job.moved
    if due is None or due < start or spec.start_at or spec.end_at:
        return None
    if job.updated_at >= start or (job.decided_until and job.decided_until >= start):
        return None
    is_moved = moved and moved.until >= start
    is_set_back = job.set_back and job.set_back.until >= start
    return None if is_moved or is_set_back else due


def _edges(spec: CalendarSpec, window: Window) -> Iterator[datetime]:
    """Yield every time at which the calendar may start or stop blocking."""
    zone = zone_info(spec.timezone)
    first, last = (at.astimezone(zone).date() for at in window)
    for _, hours in named_hours(spec, first, (last - first).days + 1):
        # The full hour is the time of the clock change, if that skips or repeats the edge.
        walls = {wall for part in hours for at in part for wall in (at, at.replace(minute=0))}
        for fold in (0, 1):
            yield from (wall.replace(tzinfo=zone, fold=fold).astimezone(UTC) for wall in walls)
