# Replicated state: CONTRIBUTING.md says how to change it.
"""Checks the conditions on jobs, at the end of each command that may have changed them.

A condition that was met opens again if its job starts another run for the date during the wait.
"""

from datetime import datetime

from msgspec.structs import replace

from croncord.domain.model import Job
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import AwaitedDay, Condition
from croncord.state.failures.reading import failure_of_date
from croncord.state.state import ClusterState
from croncord.state.waiting.date_results import date_result
from croncord.state.waiting.progress import with_conditions


def advance_waits(state: ClusterState, at: datetime) -> None:
    index = state.waits
    while index.changed:
        changed, index.changed = index.changed, set()
        outdated = {
            run_id
            for job_id, date in changed
            for (day, met_by), runs in index.for_jobs.get(job_id, {}).get(date, {}).items()
            if met_by != _successful_run(state, job_id, day)
            for run_id in runs
        }
        for run_id in sorted(outdated):
            run = state.open_runs[run_id]
            if (checked := with_jobs_checked(state, run, at)) != run:
                state.put_run(checked)


def with_jobs_checked(state: ClusterState, run: Run, at: datetime) -> Run:
    conditions = run.wait.conditions if run.wait else ()
    return with_conditions(run, tuple(_checked(state, run, it, at) for it in conditions), at)


def upstream_of(state: ClusterState, run: Run, condition: Condition) -> Job | None:
    """Return None if the upstream job was deleted or the dependency is suspended."""
    job, upstream = state.jobs.get(run.job_id), state.jobs.get(condition.job_id)
    return upstream if job and upstream and upstream.name not in job.rights.suspended else None


def active_run(state: ClusterState, job_id: str, day: AwaitedDay) -> Run | None:
    """Return any active run for the date. A run without a business date could be one."""
    runs = state.runs_of_date(job_id, day.date) or state.runs_of_date(job_id, None)
    return next(iter(runs), None)


def next_time(job: Job, day: AwaitedDay) -> datetime | None:
    """Return the job's next scheduled time, unless it is after the date."""
    return job.next_due if job.next_due is not None and job.next_due < day.ends_at else None


def _checked(state: ClusterState, run: Run, condition: Condition, at: datetime) -> Condition:
    if condition.day is None:
        return condition
    upstream = upstream_of(state, run, condition)
    met_by = _successful_run(state, upstream.id, condition.day) if upstream else ""
    if met_by == condition.met_by:
        return condition
    return replace(condition, met_by=met_by, met_at=at if met_by else None)


def _successful_run(state: ClusterState, job_id: str, day: AwaitedDay) -> str:
    job = state.jobs.get(job_id)
    if job is None or next_time(job, day) or active_run(state, job_id, day):
        return ""
    result = date_result(state, job_id, day.date)
    if not result.has_history or not result.successful_run:
        return ""
    return "" if failure_of_date(state, job_id, day.date, result.flow) else result.successful_run
