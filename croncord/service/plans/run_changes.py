"""The scheduled runs that a change to a job adds and removes."""

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.calendar_model import Calendar
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, JobSpec, timing
from croncord.operations.job_plans import RunChanges, RunTimes
from croncord.schedule.compile import is_spread
from croncord.text.timestamps import iso_utc

_WINDOW: Final = timedelta(days=7)
_TIMES_PER_JOB: Final = 11_000
"""Enough for a week of a job that runs every minute."""
_TIMES_PER_PLAN: Final = 200_000
_SHOWN_MAX: Final = 5


class RunForecast:
    """Compares the next seven days, or a shorter period for a job with too many scheduled times."""

    def __init__(self, calendars: Mapping[str, Calendar], now: datetime, jobs: int) -> None:
        self._calendars = calendars
        self._now = now
        self._limit = max(_SHOWN_MAX, min(_TIMES_PER_JOB, _TIMES_PER_PLAN // max(jobs, 1)))

    async def changes(self, old: Job | None, spec: JobSpec | None) -> RunChanges | None:
        """Return None if the runs stay the same, or are unpredictable as with `@after-end`."""
        if old and spec and _scheduling(old.spec) == _scheduling(spec):
            return None
        if any(it and after_end_delay(it) for it in (old and old.spec, spec)):
            return None
        end = self._now + _WINDOW
        before, until = await self._runs(Timetable(old, self._calendars) if old else None, end)
        saved = Timetable.if_saved(spec, old, self._calendars, self._now) if spec else None
        after, until = await self._runs(saved, until)
        if before == after and until == end:
            return None
        lost = (time for time in before - after if time <= until)
        gained = _times(after - before)
        if old is None and spec and any(map(is_spread, spec.schedule)):
            gained = RunTimes(count=gained.count, first=[])  # `H` depends on the job's future ID
        return RunChanges(until=iso_utc(until), gained=gained, lost=_times(lost))

    async def _runs(
        self, timetable: Timetable | None, until: datetime
    ) -> tuple[set[datetime], datetime]:
        """Return the times at which the job runs, and up to when they are complete."""
        runs: set[datetime] = set()
        if timetable is None or timetable.job.spec.paused:
            return runs, until
        async for count, time in paced(enumerate(timetable.upcoming(self._now), 1)):
            if time > until:
                break
            if timetable.allows(time):
                runs.add(time)
            if count == self._limit:
                return runs, time
        return runs, until


def _scheduling(spec: JobSpec) -> object:
    return timing(spec), spec.calendars, spec.paused


def _times(times: Iterable[datetime]) -> RunTimes:
    ordered = sorted(times)
    return RunTimes(count=len(ordered), first=[iso_utc(it) for it in ordered[:_SHOWN_MAX]])
