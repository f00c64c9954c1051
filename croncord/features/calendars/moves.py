"""Computes how a change of a business calendar moves the scheduled times of jobs."""

from collections.abc import Hashable
from datetime import datetime

from croncord.clock.pacing import paced
from croncord.domain.calendar_model import Calendar, CalendarSpec
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.state.business_days import JobMove, jobs_counting
from croncord.state.state import ClusterState


class CalendarChange:
    """The moves for one new definition of a calendar. Jobs with equal timetables share the work."""

    def __init__(self, spec: CalendarSpec, at: datetime) -> None:
        self._name = spec.name
        self._calendar = Calendar(spec=spec, updated_at=at, updated_by="")
        self._at = at
        self._moves: dict[str, JobMove] = {}
        self._shared: dict[Hashable, Job] = {}

    async def prepare(self, state: ClusterState) -> None:
        """Compute the moves without blocking the node, so that `moves` has little left to do."""
        async for job in paced(jobs_counting(state, self._name)):
            self._move(state, job)

    def moves(self, state: ClusterState) -> tuple[JobMove, ...]:
        return tuple(self._move(state, job) for job in jobs_counting(state, self._name))

    def _move(self, state: ClusterState, job: Job) -> JobMove:
        job = state.jobs.get(job.id, job)
        if job.id not in self._moves or not self._moves[job.id].is_current(state):
            old = Timetable(job, state.calendars)
            at = max(self._at, job.anchor)
            key = old.key, at, job.next_due, job.decided_until, job.moved, job.set_back
            if key not in self._shared:
                calendars = {it.spec.name: it for it in old.business_calendars}
                new = Timetable(job, calendars | {self._name: self._calendar})
                self._shared[key] = old.moved_to(new, at).job
            self._moves[job.id] = JobMove.of(state, job, self._shared[key])
        return self._moves[job.id]
