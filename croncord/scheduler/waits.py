"""Computes the dates and the end of new waits, and ends the waits that have expired. Pure."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from itertools import chain, islice, takewhile
from typing import Final, NamedTuple

from croncord.domain.jobs.after_end import is_from_schedule
from croncord.domain.jobs.file_pattern import has_date
from croncord.domain.model import Job, JobSpec
from croncord.domain.notifications.sla_deadline import deadline
from croncord.domain.runs.business_date import business_date, day_start
from croncord.domain.runs.gates import gates_of, may_be_for_the_past
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import AwaitedDay, Wait
from croncord.errors import ScheduleError
from croncord.schedule import after_end_seconds
from croncord.scheduler.awaited_dates import AwaitedDates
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
    now = facts.now
    deadlines = state.waits.deadlines
    plans = []
    failures = {}
    commands = list[Command]()
    undated = chain(state.waits.new.values(), _with_ended_date(state, now))
    new = (run for run in undated if run.job_id not in facts.postponed)
    dates = AwaitedDates(state)
    for run in islice(new, limit):
        job = state.job_version(run.job_id, run.job_version)
        try:
            plans += [_plan(state, dates, job, run, run.wait, now=now)] if job and run.wait else []
        except ScheduleError as error:  # a time zone that only other nodes know
            failures[run.job_id] = error.message
    if plans:
        commands.append(BeginWaits(at=now, by=facts.by, term=facts.term, plans=tuple(plans)))
    passed = islice(takewhile(lambda it: it[0] <= now, deadlines), limit)
    if expired := tuple(run_id for _, run_id in passed):
        commands.append(ExpireWaits(at=now, by=facts.by, term=facts.term, run_ids=expired))
    wake_at = deadlines[len(expired)][0] if len(deadlines) > len(expired) else None
    if date_end := next((at for at, _ in state.waits.date_ends if at > now), None):
        wake_at = min(date_end, wake_at or date_end)
    return WaitDecisions(commands, wake_at, failures)


def _with_ended_date(state: ClusterState, now: datetime) -> Iterator[Run]:
    """Yield the runs that need their next date. One that expires keeps the date that it missed."""
    for _, run_id in takewhile(lambda it: it[0] <= now, state.waits.date_ends):
        run = state.open_runs[run_id]
        if run.wait and (run.wait.until is None or run.wait.until > now):
            yield run


def takes_next_file(spec: JobSpec) -> bool:
    """Whether the job's scheduled runs are for whichever file comes next, and not for a date."""
    files = [it.file for it in spec.wait_for if it.file]
    is_after_end = after_end_seconds(spec.schedule) is not None
    return is_after_end and bool(files) and not any(map(has_date, files))


def _takes_date_of_file(job: Job, run: Run, wait: Wait) -> bool:
    if not takes_next_file(job.spec):
        return False
    if run.is_date_given or may_be_for_the_past(run) or wait.continues_work:
        return False
    # A stored run can lack `is_date_given`. Then only its date shows that a request named one.
    has_own_date = run.business_date in (None, business_date(job.spec, run.nominal_time))
    if not (has_own_date or wait.date_ends_at or is_from_schedule(run)):
        return False
    return bool(wait.missing_files)


def _plan(
    state: ClusterState, dates: AwaitedDates, job: Job, run: Run, wait: Wait, *, now: datetime
) -> WaitPlan:
    own = run.business_date or business_date(job.spec, run.nominal_time)
    date_ends_at = None
    if _takes_date_of_file(job, run, wait):
        own = business_date(job.spec, max(now, run.nominal_time))
        date_ends_at = day_start(job.spec, own + _DAY)
    days: list[AwaitedDay | None] = []
    for wanted, condition in zip(job.spec.wait_for, wait.conditions, strict=True):
        upstream = state.jobs.get(condition.job_id, job)
        days.append(dates.day_of(job, wanted, upstream, own) if wanted.job else None)
    until = _until(job, run, now)
    return WaitPlan(
        run_id=run.id, business_date=own, days=tuple(days), until=until, date_ends_at=date_ends_at
    )


def _until(job: Job, run: Run, now: datetime) -> datetime | None:
    spec = job.spec
    # The schedule would stop for good behind a run that needs a file that is gone.
    can_block = is_from_schedule(run) and run.wait is not None and run.wait.continues_work
    if not spec.wait_until and after_end_seconds(spec.schedule) is not None and not can_block:
        return None
    since = run.nominal_time if gates_of(run).wait_from == "scheduled_time" else run.due_at
    if can_block and not spec.wait_until:  # it may have waited for days before its file came
        since = max(since, run.due_at)
    until = deadline(spec.wait_until or DEFAULT_WAIT, spec.timezone, since)
    steady_seconds = max((it.steady_seconds for it in spec.wait_for if it.file), default=0)
    return until if until > now else now + timedelta(seconds=LATE_WAIT_SECONDS + steady_seconds)
