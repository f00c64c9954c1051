"""Recalculation of next ticks after a backward clock jump past ticks already decided. Pure."""

from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime, timedelta
from itertools import islice

from msgspec.structs import replace

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.explanation import when
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import tick_run_id
from croncord.domain.runs.start_window import REPEATED_HOURS, processed_until
from croncord.errors import ScheduleError
from croncord.scheduler.misfire import Lateness
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.business_days import calendar_revision
from croncord.state.cluster.clock import NextTick, RescheduleJobs, has_future_timers, is_ahead
from croncord.state.runs.scheduling import Decision, JobDecisions
from croncord.state.state import ClusterState
from croncord.state.tables.recent_runs import RECENT_KEPT


def reschedule(state: ClusterState, facts: PlannerInput, limit: int) -> RescheduleJobs | None:
    """Return the command that reschedules up to `limit` jobs; None if none is needed."""
    if facts.set_back_at is None:
        return None
    now = facts.now
    ahead = tuple(islice(_next_ticks(state, now), limit))
    if not ahead and not has_future_timers(state, now):
        return None
    return RescheduleJobs(
        at=now,
        by=facts.by,
        term=facts.term,
        noticed_at=facts.set_back_at,
        jobs=ahead,
    )


def _next_ticks(state: ClusterState, now: datetime) -> Iterator[NextTick]:
    for job in state.jobs.values():
        if is_ahead(job, now):
            with suppress(ScheduleError):  # reported when it is due; the other jobs continue
                yield _next_tick(state, job, now)


def _next_tick(state: ClusterState, job: Job, now: datetime) -> NextTick:
    """Return the job's next tick on the corrected clock.

    Ticks that are now in the future are repeated. A job with few ticks, such as a daily job, does
    not repeat one that it has just run.
    """
    anchor = min(job.anchor, now)
    soon = now + timedelta(hours=REPEATED_HOURS)
    timetable = Timetable(replace(job, anchor=anchor), state.calendars)
    coming = [*islice(timetable.after(now), RECENT_KEPT + 1)]
    done: tuple[datetime, ...] = ()
    if sum(tick <= min(soon, job.decided_until or now) for tick in coming) <= RECENT_KEPT:
        known = (*state.recent.get(job.id, ()), *state.runs_of_job(job.id))
        ran = {run.nominal_time for run in known if run.claimed_at is not None}
        done = tuple(tick for tick in coming if tick in ran and tick <= soon)
    return NextTick(
        job_id=job.id,
        job_version=job.version,
        next_due=next((tick for tick in coming if tick not in done), None),
        done=done,
        calendar_revision=calendar_revision(state, job.spec),
    )


def resumption(
    state: ClusterState, timetable: Timetable, lateness: Lateness
) -> JobDecisions | None:
    """Return the decision that continues a job where it was before its clock was behind, if any.

    The step may also have been an outage, or a wrong clock's second jump ahead. The job therefore
    gets one skipped record with the reason `clock_set_back`.
    """
    job = timetable.job
    until = processed_until(
        job, lateness.passed_over, done_until=job.decided_until, running_since=lateness.led_since
    )
    if until is None or job.next_due is None or job.next_due > until:
        return None
    has_record = not state.delegations.of_job(job.id)  # the nodes record delegated times
    return JobDecisions(
        job_id=job.id,
        job_version=job.version,
        due=job.next_due,
        next_due=timetable.first_after(until),
        decisions=(_not_repeated(job, job.next_due, until),) if has_record else (),
        calendar_revision=calendar_revision(state, job.spec),
    )


def _not_repeated(job: Job, tick: datetime, until: datetime) -> Decision:
    return Decision(
        run_id=tick_run_id(job, tick),
        nominal_time=tick,
        business_date=date_for_command(job.spec, tick),
        due_at=tick,
        trigger=Trigger.SCHEDULE,
        state=RunState.SKIPPED,
        reason=Reason.CLOCK_SET_BACK,
        detail=f"the times up to {when(until)} had been processed before the clock was set back",
    )
