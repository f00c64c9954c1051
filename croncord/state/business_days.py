# Replicated state: CONTRIBUTING.md says how to change it.
"""Keeps the next scheduled time of a job consistent with its business calendars.

Computing that time needs time zone data, so each command carries it, together with the revision of
the calendars that it used. If these have changed since, the proposer computes it again.
"""

from collections.abc import Sequence
from typing import Final, Self

from msgspec.structs import replace

from croncord.domain.calendar_model import MovedRun
from croncord.domain.model import Instant, Job, JobSpec, MovedTimes
from croncord.state.adoptions.table import put_rescheduled
from croncord.state.cluster.zone_rules import REPLACED_RULES, zone_revision
from croncord.state.command import Part
from croncord.state.state import ClusterState, refuse
from croncord.text.schedule_syntax import is_extended

OUTDATED: Final = refuse(
    "behind", "a job or calendar changed while the next run times were computed; try again"
)


class JobMove(Part, frozen=True, kw_only=True):
    """A job's next scheduled time with other business days, and what it was computed from."""

    job_id: str
    job_version: int
    due: Instant | None
    calendar_revision: int
    next_due: Instant | None
    moved: MovedTimes | None

    @classmethod
    def of(cls, state: ClusterState, old: Job, new: Job) -> Self:
        return cls(
            job_id=old.id,
            job_version=old.version,
            due=old.next_due,
            calendar_revision=calendar_revision(state, old.spec),
            next_due=new.next_due,
            moved=new.moved,
        )

    def is_current(self, state: ClusterState) -> bool:
        job = state.jobs.get(self.job_id)
        return (
            job is not None
            and (job.version, job.next_due) == (self.job_version, self.due)
            and calendar_revision(state, job.spec) == self.calendar_revision
        )


def can_move(spec: JobSpec) -> bool:
    """Whether the job's schedule is of a kind that can depend on business days."""
    return any(map(is_extended, spec.schedule))


def calendar_revision(state: ClusterState, spec: JobSpec) -> int:
    """Return a number that grows with each change of the job's calendars or of time zone rules."""
    names = spec.business_days.calendars
    if not names or not can_move(spec):
        return zone_revision(state)
    calendars = (state.calendars[name] for name in names if name in state.calendars)
    return zone_revision(state) + sum(it.revision for it in calendars)


def timetables_stamp(state: ClusterState) -> tuple[object, ...]:
    """Return a cache key for everything outside of a job that determines its times."""
    return state.calendars.digest, REPLACED_RULES.of(state).digest


def jobs_counting(state: ClusterState, calendar: str) -> list[Job]:
    """Return the jobs whose scheduled times a change of the calendar can move."""
    jobs = state.jobs.values()
    return [it for it in jobs if calendar in it.spec.business_days.calendars and can_move(it.spec)]


def are_current(state: ClusterState, calendar: str, moves: Sequence[JobMove]) -> bool:
    """Whether there is exactly one current move for each job that the calendar can move."""
    expected = sorted(job.id for job in jobs_counting(state, calendar))
    is_complete = sorted(it.job_id for it in moves) == expected
    return is_complete and all(it.is_current(state) for it in moves)


def move_jobs(state: ClusterState, moves: Sequence[JobMove]) -> tuple[MovedRun, ...]:
    """Apply current moves, and return those that changed a next scheduled time."""
    for it in moves:
        job = state.jobs[it.job_id].with_moved(it.moved)
        put_rescheduled(state, replace(job, next_due=it.next_due))
    return tuple(
        MovedRun(
            job_id=it.job_id,
            before=it.due,
            after=it.next_due,
            is_misfire=bool(it.moved and it.moved.overdue),
        )
        for it in moves
        if it.due != it.next_due
    )
