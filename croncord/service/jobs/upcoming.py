"""Upcoming runs: infrequent jobs listed individually, frequent jobs grouped by interval."""

from collections.abc import Callable
from datetime import datetime, timedelta
from heapq import merge, nsmallest
from itertools import islice

import msgspec
from sortedcontainers import SortedList

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.jobs.scheduled_times import pace
from croncord.domain.model import Job
from croncord.errors import ScheduleError
from croncord.operations.timeline import Coming, NextJob, Pace
from croncord.service.changed_jobs import ChangedJobs
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.state_client import StateClient
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

OFTEN_SECONDS = 3600
"""Jobs with at most this interval count as frequent."""
_SELDOM_MAX = 8
_JOBS_PER_GROUP = 3
_BATCH = 20
_STAMP_BYTES = 40
_ENTRY_BYTES = 250

_Entry = tuple[datetime, str, str, Job]
"""A job's next run, its name if it is frequent or else its ID, its ID, and the job."""


class UpcomingRuns:
    """The next runs of the selected jobs, while calendars and time zone rules stay the same.

    It indexes the jobs that are due within an hour, and later ones until it has enough infrequent
    jobs. After that, a read costs only the jobs that have changed or have come within that time.
    """

    def __init__(
        self, client: StateClient, open_ticks: OpenTicks, is_selected: Callable[[Job], bool]
    ) -> None:
        self._client = client
        self._open_ticks = open_ticks
        self._is_selected = is_selected
        self._changed = ChangedJobs(client)
        self._changed.skip()
        self._last: tuple[datetime, str] | None = None
        """The position in `jobs_by_tick` up to which jobs are indexed."""
        self._seldom: SortedList[_Entry] = SortedList()
        self._often: dict[int, SortedList[_Entry]] = {}
        self._places: dict[str, tuple[SortedList[_Entry], _Entry]] = {}
        self._blocked: set[str] = set()
        """The jobs for which no time that their calendars allow has been found yet."""

    @property
    def size(self) -> int:
        """An estimate of its memory in bytes."""
        return _STAMP_BYTES * len(self._client.state.jobs) + _ENTRY_BYTES * len(self._places)

    async def coming(self, now: datetime) -> Coming:
        # `now` is rounded down to the minute. Add another: a run is scheduled before it is due, and
        # then the job's next time applies.
        hour_ahead = now + timedelta(seconds=OFTEN_SECONDS, minutes=2)
        async for job_id in paced([*self._blocked]):
            self._put(job_id, self._client.state.jobs.get(job_id))
        async for job_id, job in self._changed.each():
            self._put(job_id, job)
        while self._extend(hour_ahead):
            await checkpoint()
        return self._answer(hour_ahead)

    def _extend(self, hour_ahead: datetime) -> bool:
        """Index the next few jobs, and return whether more may be needed."""
        batch = [*islice(self._client.state.jobs_by_tick(self._last), _BATCH)]
        for job in batch:
            assert job.next_due is not None, "it is in the order of ticks"
            position = job.next_due, job.id
            if job.next_due > hour_ahead and self._has_enough_before(position):
                return False
            self._last = position
            self._put(job.id, job)
        return bool(batch)

    def _has_enough_before(self, position: tuple[datetime, str]) -> bool:
        return len(self._seldom) >= _SELDOM_MAX and self._seldom[_SELDOM_MAX - 1][:2] < position

    def _put(self, job_id: str, job: Job | None) -> None:
        self._blocked.discard(job_id)
        if job_id in self._places:
            entries, entry = self._places.pop(job_id)
            entries.remove(entry)
        if job is None or job.next_due is None or job.spec.paused or not self._is_selected(job):
            return
        if self._last is None or (job.next_due, job_id) > self._last:
            return
        at, seconds = self._next_and_pace(job)
        if at is None:
            self._blocked.add(job_id)
            return
        if seconds is None or seconds > OFTEN_SECONDS:
            entries = self._seldom
            entry = (at, job_id, job_id, job)
        else:
            if seconds not in self._often:
                self._often[seconds] = SortedList()
            entries = self._often[seconds]
            entry = (at, job.name, job_id, job)
        entries.add(entry)
        self._places[job_id] = entries, entry

    def _next_and_pace(self, job: Job) -> tuple[datetime | None, int | None]:
        try:
            at = self._open_ticks.next(self._client.state, job)
            return at, pace(job.spec.schedule, job.spec.timezone)
        except ScheduleError:  # such as a stored time zone that only other nodes know
            return job.next_due, None

    def _answer(self, hour_ahead: datetime) -> Coming:
        often = []
        later = []
        for seconds, entries in sorted(self._often.items()):
            total = entries.bisect_left((hour_ahead + timedelta.resolution,))
            later.append(entries.islice(total))
            if total:
                first = entries[: min(total, _JOBS_PER_GROUP)]
                jobs = [_next_job(job, at) for at, *_, job in first]
                often.append(Pace(every_seconds=seconds, total=total, jobs=jobs))
        seldom = [_next_job(job, at) for at, *_, job in self._seldom[:_SELDOM_MAX]]
        seldom += _delayed_manual_runs(self._client.state, self._is_selected)
        seldom = nsmallest(_SELDOM_MAX, seldom, key=_order)
        fillers = islice(merge(*later), _SELDOM_MAX - len(seldom))
        seldom += [_next_job(job, at) for at, *_, job in fillers]
        return Coming(seldom=sorted(seldom, key=_order), often=often)


def _delayed_manual_runs(state: ClusterState, is_selected: Callable[[Job], bool]) -> list[NextJob]:
    """Return the next manual runs that were requested for a later time."""
    later = [run for job_id in state.jobs_with_later_runs() for run in state.later_runs(job_id)]
    jobs = ((run, state.jobs.get(run.job_id)) for run in later)
    seen = ((job, run.due_at) for run, job in jobs if job and is_selected(job))
    first = nsmallest(_SELDOM_MAX, seen, key=lambda it: (it[1], it[0].name))
    return [_once(job, at) for job, at in first]


def _once(job: Job, at: datetime) -> NextJob:
    """Return the entry for a delayed manual run, with `@at` instead of the job's schedule."""
    schedule = [f"@at {iso_utc(at)}"]
    return msgspec.structs.replace(_next_job(job, at), schedule=schedule, timezone="UTC")


def _order(job: NextJob) -> tuple[str, str]:
    return job.at, job.name


def _next_job(job: Job, at: datetime) -> NextJob:
    return NextJob(
        id=job.id,
        name=job.spec.name,
        schedule=list(job.spec.schedule),
        timezone=job.spec.timezone,
        at=iso_utc(at),
    )
