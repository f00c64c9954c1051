"""Computes the dates and the end of new waits, and ends the waits that have expired. Pure."""

from datetime import date, datetime, timedelta
from itertools import islice, takewhile
from typing import Final, NamedTuple

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, WaitCondition
from croncord.domain.notifications.sla_deadline import deadline
from croncord.domain.runs.business_date import business_date, day_start
from croncord.domain.runs.gates import gates_of
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import AwaitedDay, Wait
from croncord.errors import ScheduleError
from croncord.schedule import after_end_seconds
from croncord.scheduler.planner_input import PlannerInput
from croncord.state.command import Command
from croncord.state.state import ClusterState
from croncord.state.waiting.commands import BeginWaits, ExpireWaits, WaitPlan

_DAY: Final = timedelta(days=1)
DEFAULT_WAIT: Final = "24h"
LATE_WAIT_SECONDS: Final = 30
"""A run that is created after its `wait_until` still has this long for its conditions to be checked."""


class WaitDecisions(NamedTuple):
    commands: list[Command]
    wake_at: datetime | None
    failures: dict[str, str]
    """Why a job's waits cannot begin, by job ID."""


def decide_waits(state: ClusterState, facts: PlannerInput, limit: int) -> WaitDecisions:
    now, deadlines = facts.now, state.waits.deadlines
    plans, failures, commands = [], {}, list[Command]()
    new = (run for run in state.waits.new.values() if run.job_id not in facts.postponed)
    for run in islice(new, limit):
        job = state.job_version(run.job_id, run.job_version)
        try:
            plans += [_plan(state, job, run, run.wait, now)] if job and run.wait else []
        except ScheduleError as error:  # a time zone that only other nodes know
            failures[run.job_id] = error.message
    if plans:
        commands.append(BeginWaits(at=now, by=facts.by, term=facts.term, plans=tuple(plans)))
    passed = islice(takewhile(lambda it: it[0] <= now, deadlines), limit)
    if expired := tuple(run_id for _, run_id in passed):
        commands.append(ExpireWaits(at=now, by=facts.by, term=facts.term, run_ids=expired))
    wake_at = deadlines[len(expired)][0] if len(deadlines) > len(expired) else None
    return WaitDecisions(commands, wake_at, failures)


def _plan(state: ClusterState, job: Job, run: Run, wait: Wait, now: datetime) -> WaitPlan:
    own = run.business_date or business_date(job.spec, run.nominal_time)
    days: list[AwaitedDay | None] = []
    for wanted, condition in zip(job.spec.wait_for, wait.conditions, strict=True):
        day = awaited_date(state, job, wanted, own)
        ends_at = day_start(state.jobs.get(condition.job_id, job).spec, day + _DAY)
        days.append(AwaitedDay(date=day, ends_at=ends_at) if wanted.job else None)
    until = _until(job, run, now)
    return WaitPlan(run_id=run.id, business_date=own, days=tuple(days), until=until)


def awaited_date(state: ClusterState, job: Job, condition: WaitCondition, own: date) -> date:
    """Return the date for which the upstream job must succeed, given the waiting run's own."""
    if condition.date == "same":
        return own
    return Timetable(job, state.calendars).previous_business_day(own) or own - _DAY


def _until(job: Job, run: Run, now: datetime) -> datetime | None:
    spec = job.spec
    if not spec.wait_until and after_end_seconds(spec.schedule) is not None:
        return None
    since = run.nominal_time if gates_of(run).wait_from == "scheduled_time" else run.due_at
    until = deadline(spec.wait_until or DEFAULT_WAIT, spec.timezone, since)
    steady_seconds = max((it.steady_seconds for it in spec.wait_for if it.file), default=0)
    return until if until > now else now + timedelta(seconds=LATE_WAIT_SECONDS + steady_seconds)
