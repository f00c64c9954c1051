"""Finds the date that a condition on a job refers to, and when that date ends. Pure."""

from bisect import bisect_left
from collections.abc import Iterator
from datetime import date, datetime, timedelta
from typing import Final

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import BusinessDays, Job, WaitCondition
from croncord.domain.runs.business_date import business_date, day_start
from croncord.domain.runs.wait import AwaitedDay
from croncord.state.state import ClusterState
from croncord.state.waiting.completeness import steps_up_to
from croncord.state.waiting.date_results import counted_dates

_DAY: Final = timedelta(days=1)
_INSTANT: Final = timedelta(milliseconds=1)
_PAST_BLOCKED_TIME: Final = timedelta(minutes=30)
_PROBES_MAX: Final = 500
_LOOK_BACK_DAYS: Final = 400


def days_between(first: date, last: date) -> list[date]:
    """Return the dates strictly between the two, latest first."""
    return [last - it * _DAY for it in range(1, (last - first).days)]


class AwaitedDates:
    """Valid for one state, which may be a draft."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._dates_with_runs: dict[str, list[date]] = {}

    def day_of(self, job: Job, condition: WaitCondition, upstream: Job, own: date) -> AwaitedDay:
        """Return the day that a run of `job` with the business date `own` waits for."""
        day = self.date_of(job, condition, upstream, own)
        ends_at = self.end_of(upstream, day)
        ends = ((it.id, self.end_of(it, day)) for it in self.scheduled_steps(upstream))
        is_own = job.spec.is_own_previous(condition)
        return AwaitedDay(
            date=day,
            ends_at=ends_at,
            other_ends=tuple(it for it in ends if it[1] != ends_at),
            is_own=is_own,
            is_first=is_own and self._last_date_with_runs(job, own) is None,
        )

    def date_of(self, job: Job, condition: WaitCondition, upstream: Job, own: date) -> date:
        if condition.date == "same":
            return own
        if job.spec.is_own_previous(condition):
            return self._own_previous(job, own)
        day = Timetable(job, self._state.calendars).previous_business_day(own) or own - _DAY
        if job.spec.business_days != BusinessDays():
            return day
        weekend = days_between(day, own)
        return next(
            (it for it in weekend if self.is_due(job, it) and self.is_due(upstream, it)), day
        )

    def end_of(self, job: Job, day: date) -> datetime:
        return day_start(job.spec, day + _DAY)

    def scheduled_steps(self, job: Job) -> list[Job]:
        """Return the jobs whose schedules lead to runs of this job."""
        steps = steps_up_to(self._state, job)
        return [it.job for it in steps if it.job.spec.schedule != ("@manual",)]

    def is_due(self, job: Job, day: date) -> bool:
        """Whether a schedule leads to a run of the job for that date."""
        return any(self.first_time(it, day) for it in self.scheduled_steps(job))

    def first_time(self, job: Job, day: date) -> datetime | None:
        """Return the job's first scheduled time of the date that its calendars allow."""
        start = day_start(job.spec, day)
        return next((tick for _, tick in self.first_times(job, start, last=day)), None)

    def first_times(
        self, job: Job, since: datetime, last: date = date.max
    ) -> Iterator[tuple[date, datetime]]:
        """Yield the business dates that have such a time from `since` on, each with that time."""
        timetable = Timetable(job, self._state.calendars).with_external_runs()
        for _ in range(_PROBES_MAX):
            tick = timetable.first_after(since - _INSTANT)
            if tick is None or (day := business_date(job.spec, tick)) > last:
                return
            if timetable.blocked_by(tick):
                since = tick + _PAST_BLOCKED_TIME
            else:
                yield day, tick
                since = self.end_of(job, day)

    def _own_previous(self, job: Job, own: date) -> date:
        """Return the last earlier date for which the job was scheduled or has a run."""
        with_runs = self._last_date_with_runs(job, own)
        since = max(with_runs or date.min, own - _LOOK_BACK_DAYS * _DAY)
        due = (it for it in days_between(since, own) if self.is_due(job, it))
        return next(due, with_runs or own - _DAY)

    def _last_date_with_runs(self, job: Job, before: date) -> date | None:
        if job.id not in self._dates_with_runs:
            active = (it.business_date for it in self._state.runs_of_job(job.id) if not it.is_later)
            found = {*filter(None, active), *counted_dates(self._state, job.id)}
            self._dates_with_runs[job.id] = sorted(found)
        dates = self._dates_with_runs[job.id]
        count = bisect_left(dates, before)
        return dates[count - 1] if count else None
