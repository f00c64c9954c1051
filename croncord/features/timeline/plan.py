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
from croncord.features.timeline.window import RUNS_MAX, Window
from croncord.schedule import zone_info
from croncord.state.runs.after_end import has_scheduled_run
from croncord.state.state import ClusterState


class Plan:
    """Plans from `now` to the end of the window. Jobs with equal schedules share the work."""

    def __init__(self, state: ClusterState, window: Window, now: datetime) -> None:
        self._state = state
        self._window = window
        self._start = max(window.start, now)
        self._blocked: dict[tuple[str, ...], list[Interval]] = {(): []}
        self._first: dict[Hashable, datetime | None] = {}

    async def first(self, job: Job) -> datetime | None:
        """Return the time of the job's first planned run."""
        if job.spec.paused or self._state.paused or self._start >= self._window.end:
            return None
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
        blocked = await self.blocked(job)
        ticks = [it async for it in paced(islice(self._ticks(job, tick, blocked), RUNS_MAX + 1))]
        if len(ticks) <= RUNS_MAX:
            return [Interval(start=it, end=it + duration) for it in ticks]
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
            window, timetable = self._window, Timetable(job, self._state.calendars)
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


def _edges(spec: CalendarSpec, window: Window) -> Iterator[datetime]:
    """Yield every time at which the calendar may start or stop blocking."""
    zone = zone_info(spec.timezone)
    first, last = (at.astimezone(zone).date() for at in window)
    for _, hours in named_hours(spec, first, (last - first).days + 1):
        # The full hour is the time of the clock change, if that skips or repeats the edge.
        walls = {wall for part in hours for at in part for wall in (at, at.replace(minute=0))}
        for fold in (0, 1):
            yield from (wall.replace(tzinfo=zone, fold=fold).astimezone(UTC) for wall in walls)
