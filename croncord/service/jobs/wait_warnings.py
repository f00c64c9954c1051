"""Warnings for waits that cannot be met, are met late, or may refer to the wrong date."""

from collections.abc import Callable, Iterator
from datetime import date, datetime, timedelta
from heapq import merge
from itertools import islice
from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import BusinessDays, Job, JobSpec, WaitCondition
from croncord.domain.notifications.sla_deadline import deadline
from croncord.domain.runs.business_date import business_date
from croncord.domain.runs.explanation import when
from croncord.schedule import zones_of
from croncord.scheduler.awaited_dates import AwaitedDates, days_between
from croncord.scheduler.waits import DEFAULT_WAIT
from croncord.state.state import ClusterState
from croncord.state.waiting.completeness import steps_up_to

_DATES_COMPARED: Final = 31
_TIMES_COMPARED: Final = 8
"""The dates for which the times of day are compared too: a whole week."""
_LATE: Final = timedelta(hours=1)
_INSTANT: Final = timedelta(milliseconds=1)


class DateWarnings:
    """Compares a job's next business dates with the schedules of the jobs that it waits for."""

    def __init__(
        self, state: ClusterState, job: Job, now: datetime, sees: Callable[[Job], bool]
    ) -> None:
        self._state = state
        self._dates = AwaitedDates(state)
        self._job = job
        self._now = now
        self._sees = sees

    async def of(self, upstream: dict[WaitCondition, Job]) -> list[str]:
        steps = self._visible_steps(self._job)
        upcoming = merge(*(self._dates.first_times(it, self._now) for it in steps))
        times: dict[date, datetime] = {}
        async for day, tick in paced(islice(upcoming, _DATES_COMPARED * len(steps))):
            if len(times) < _DATES_COMPARED:
                times.setdefault(day, tick)
        found: list[str] = []
        for condition, other in upstream.items():
            awaited = {
                own: self._dates.date_of(self._job, condition, other, own)
                async for own in paced(times)
            }
            found += await self._lacking_dates(other, awaited)
            found += islice(self._late_times(other, awaited, times), 1)
            found += islice(self._ambiguous_dates(other, awaited), 1)
        return found

    async def _lacking_dates(self, other: Job, awaited: dict[date, date]) -> list[str]:
        if not self._has_fixed_times(other):
            return []
        today = business_date(other.spec, self._now)
        wanted = paced(dict.fromkeys(awaited.values()))
        lacking = [it async for it in wanted if it > today and not self._dates.is_due(other, it)]
        if not lacking:
            return []
        listed = ", ".join(map(str, lacking[:3])) + (" and later dates" if lacking[3:] else "")
        text = (
            f"This job waits for {other.name!r}, which is not scheduled for {listed}. Those "
            "waits would expire. Give both jobs the same days and calendars."
        )
        return [text]

    def _late_times(
        self, other: Job, awaited: dict[date, date], times: dict[date, datetime]
    ) -> Iterator[str]:
        spec = self._job.spec
        steps = self._visible_steps(other)
        for own, tick in islice(times.items(), _TIMES_COMPARED):
            last_times = (self._last_time(it, awaited[own]) for it in steps)
            last = max(filter(None, last_times), default=tick)
            if last <= tick:
                continue
            following = Timetable(self._job, self._state.calendars).first_after(tick)
            cause = (
                f"The run of {when(tick)} waits until {other.name!r} has finished all of "
                f"{awaited[own]}, which is not before {when(last)}."
            )
            if deadline(spec.wait_until or DEFAULT_WAIT, spec.timezone, tick) <= last:
                yield f"{cause} Its wait would expire first. Set a later wait_until or schedule."
            elif last - tick > _LATE or (following is not None and following <= last):
                yield f"{cause} Schedule this job later, or use `after` to follow each run."

    def _visible_steps(self, job: Job) -> list[Job]:
        """Return the scheduled steps whose times a warning may show."""
        steps = self._dates.scheduled_steps(job)
        return [it for it in steps if it is self._job or self._sees(it)]

    def _last_time(self, job: Job, day: date) -> datetime | None:
        end = self._dates.end_of(job, day)
        if after_end_delay(job.spec) is not None:
            return None if any(it.file for it in job.spec.wait_for) else end
        if self._dates.first_time(job, day) is None:
            return None
        return Timetable(job, self._state.calendars).last_until(end - _INSTANT)

    def _ambiguous_dates(self, other: Job, awaited: dict[date, date]) -> Iterator[str]:
        if self._job.spec.business_days != BusinessDays():
            return
        # Without fixed times, the upstream job probably runs when this one does.
        scheduled = other if self._has_fixed_times(other) else self._job
        for own, day in awaited.items():
            for passed in days_between(day, own):
                if self._dates.is_due(scheduled, passed):
                    yield (
                        f"The run for {own} waits for {other.name!r} of {day}, and ignores its "
                        f"runs for {passed}. Set business_days.week to MON-SUN to count weekends, "
                        "or to MON,TUE,WED,THU,FRI to keep this."
                    )

    def _has_fixed_times(self, job: Job) -> bool:
        """Whether schedules determine all of its dates."""
        specs = (it.job.spec for it in steps_up_to(self._state, job))
        return not any(
            after_end_delay(it) or (it.schedule == ("@manual",) and not it.after) for it in specs
        )


def mixed_zone_warnings(spec: JobSpec) -> list[str]:
    zones = zones_of(spec.schedule, spec.timezone)
    if len(zones) <= 1:
        return []
    text = (
        f"The schedules use the time zones {' and '.join(zones)}, but all business dates are those "
        f"of {spec.timezone}. If the script uses its date, make one job for each time zone."
    )
    return [text]


def endless_wait_warnings(spec: JobSpec) -> list[str]:
    """Warn if one run of an `@after-end` job can block all later ones."""
    if spec.wait_until or after_end_delay(spec) is None:
        return []
    if spec.target.every_node and any(it.file for it in spec.wait_for):
        cause = "one node without a file stops this job on all nodes"
    elif any(it.job or "{date" in it.file for it in spec.wait_for):
        cause = "a condition that is never met for one business date stops this job"
    else:
        return []
    return [f"With @after-end, a run waits indefinitely, so {cause}. Set wait_until."]
