"""Corrects next scheduled times that were computed with other time zone rules. Pure.

A run moves if its old and new time are both in the future, and is not repeated if it has started.
If only the new time has passed, the run keeps the old one; calendars judge it by the corrected
clock and can skip it, and an `@at` job runs at once. A series in progress, such as `*/15 6 * * *`,
finishes by the old rules.
"""

import heapq
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, JobSpec
from croncord.errors import ScheduleError
from croncord.schedule import zones_of
from croncord.schedule.zones import UTC_NAMES
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.business_days import calendar_revision
from croncord.state.cluster.zone_rules import (
    CorrectedTime,
    CorrectNextTimes,
    pending_recalculation,
    zone_revision,
)
from croncord.state.runs.scheduling import JobDecisions
from croncord.state.state import ClusterState
from croncord.text.schedule_syntax import is_extended

_MILLISECOND: Final = timedelta(milliseconds=1)


def zones_in(spec: JobSpec) -> set[str]:
    """Return the time zones of a job whose rules can change."""
    zones = {spec.timezone}
    if any(map(is_extended, spec.schedule)):
        with suppress(ScheduleError):  # reported when the job is due
            zones.update(zones_of(spec.schedule, spec.timezone))
    return zones - UTC_NAMES


def correct_next_times(
    state: ClusterState, facts: PlannerInput, limit: int
) -> CorrectNextTimes | None:
    """Return the next batch of the pending recalculation, if there is one."""
    pending = pending_recalculation(state)
    if pending is None:
        return None
    batch = heapq.nsmallest(limit, (it for it in state.jobs if it > pending.last_job))
    corrected = []
    for job in (state.jobs[it] for it in batch):
        if zones_in(job.spec).isdisjoint(pending.zones):
            continue
        with suppress(ScheduleError):  # reported when the job is due
            if (due := _next_due(state, job, pending.after)) != job.next_due:
                corrected.append(
                    CorrectedTime(
                        job_id=job.id, job_version=job.version, due=job.next_due, next_due=due
                    )
                )
    return CorrectNextTimes(
        at=facts.now,
        by=facts.by,
        term=facts.term,
        recalculation=pending,
        zone_revision=zone_revision(state),
        jobs=tuple(corrected),
        last_job=batch[-1] if len(batch) == limit else "",
    )


def _next_due(state: ClusterState, job: Job, after: datetime) -> datetime | None:
    stored = job.next_due
    adoption = ADOPTIONS.of(state).get(job.id)
    if after_end_delay(job.spec) or (adoption and adoption.is_stopped):
        return stored
    if _has_new_zone(state, job):
        return stored  # the first use of a zone starts a recalculation, which must not undo this
    timetable = Timetable(job, state.calendars)
    after = max(after, job.anchor, (adoption and adoption.handed_over_at) or after)
    if (last := job.decided_until) is not None:
        after = max(after, last, timetable.meant_by(last))
    if stored is not None and min(stored, timetable.meant_by(stored)) <= after:
        return stored  # it is overdue, or would move into the past
    following = Timetable(replace(job, next_due=after + _MILLISECOND), state.calendars)
    return next(following.undecided(), None)


def _has_new_zone(state: ClusterState, job: Job) -> bool:
    """Whether the job's next time can still be the one from `Timetable.in_new_zone`."""
    if job.decided_until is not None and job.decided_until > job.anchor:
        return False
    return any(it.spec.timezone != job.spec.timezone for it in state.versions.get(job.id, ()))


def postponement(state: ClusterState, timetable: Timetable) -> JobDecisions | None:
    """Return the decision that moves a due time to the later time that it stands for, if any.

    This covers the times that no recalculation has reached, as during an upgrade.
    """
    job = timetable.job
    due = timetable.job.next_due
    if due is None or not zones_in(job.spec) or (job.moved and due in job.moved.overdue):
        return None
    meant = timetable.meant_by(due)
    if meant <= due:
        return None
    return JobDecisions(
        job_id=job.id,
        job_version=job.version,
        due=due,
        next_due=meant,
        decisions=(),
        calendar_revision=calendar_revision(state, job.spec),
    )
