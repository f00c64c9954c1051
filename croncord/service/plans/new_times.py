"""Computes the scheduled times that a batch carries; see `croncord.state.plans.new_times`."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.timetable import Timetable
from croncord.service.jobs.saving import timetable_after_save
from croncord.state.business_days import JobMove, calendar_revision, can_move
from croncord.state.jobs import PutJob
from croncord.state.plans.new_times import NewTimes
from croncord.state.state import ClusterState

VALID_FOR: Final = timedelta(seconds=20)
"""How far the scheduler can advance before a batch is applied."""


def new_times(state: ClusterState, step: PutJob, at: datetime) -> NewTimes:
    """Return the times of a job whose timing is set at `at`."""
    old = state.jobs.get(step.job_id)
    timetable = timetable_after_save(state, step.job_id, step.spec, at, restores=step.restores)
    times = NewTimes(
        job_id=step.job_id,
        upcoming=(timetable.job.next_due,),
        calendar_revision=calendar_revision(state, step.spec),
    )
    if old is None:
        return times
    move = JobMove.of(state, old, timetable.job) if can_move(old.spec) else None
    times = replace(times, decided_until=old.decided_until, move=move)
    until = max(at, old.decided_until or at) + VALID_FOR
    if move is not None and move.moved is not None:
        advanced = replace(old, next_due=None)
        later = Timetable.rescheduled(step.spec, advanced, state.calendars, until).job.moved
        if move.moved.overdue or later is None or later != replace(move.moved, until=later.until):
            return replace(times, is_exact=True)
    return replace(times, upcoming=tuple(_upcoming(timetable, until)))


def _upcoming(timetable: Timetable, until: datetime) -> Iterator[datetime | None]:
    for tick in timetable.from_next_due():
        yield tick
        if tick > until:
            return
    yield None
