# Replicated state: CONTRIBUTING.md says how to change it.
"""Decides whether a business date of a job is complete, for waits and for their explanations."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from croncord.domain.jobs.after_end import after_end_delay, is_from_schedule
from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.model import Job
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status
from croncord.domain.runs.wait import AwaitedDay, Evidence, FailedRun
from croncord.state.failures.reading import failures_of_date
from croncord.state.state import ClusterState
from croncord.state.waiting.date_results import DateResult, date_result

FILE_SEARCH_SECONDS: Final = 15
"""Besides `steady_seconds`, the time in which a node reports a file that is already there."""


class Step(NamedTuple):
    job: Job
    is_handled: bool = False
    """Whether a step with `on` failure or always leads from it to the awaited job."""


class Blocker(NamedTuple):
    """The unfinished work of a job: one of the other fields is set."""

    job: Job
    run: Run | None = None
    due: datetime | None = None
    failure: OpenFailure | None = None
    reporting_node: str = ""


def steps_up_to(state: ClusterState, job: Job) -> list[Step]:
    """Return the job, and then all jobs upstream of it through `after`."""
    found = {job.id: Step(job)}
    todo = [Step(job)]
    while todo:
        step = todo.pop()
        for entry in step.job.spec.after:
            upstream = state.job_named(entry.job)
            if upstream is None or entry.job in step.job.rights.suspended:
                continue
            earlier = Step(upstream, step.is_handled or entry.on != "success")
            known = found.get(upstream.id)
            if known is None or (earlier.is_handled and not known.is_handled):
                found[upstream.id] = earlier
                todo.append(earlier)
    return list(found.values())


def evidence_of(state: ClusterState, job: Job, day: AwaitedDay) -> Evidence | None:
    """Return None unless the date is complete."""
    result = date_result(state, job.id, day.date)
    if not is_sufficient(result, day) or blocker_of(state, job, day):
        return None
    gaps = _gaps(state, job, day)
    excused = (FailedRun(run=it.run.id, job_id=it.job_id) for _, it in _failures(state, job, day))
    return Evidence(result.successful_run, next(gaps, None) or next(excused, None))


def is_sufficient(result: DateResult, day: AwaitedDay) -> bool:
    """Whether the finished runs of the date meet a condition."""
    if not result.has_history or result.problems or result.missing_shards:
        return False
    # Otherwise one date without work would stop all later dates of the job.
    had_no_work = result.ignored is not None and status(result.ignored).date == "no_work"
    return bool(result.successful_run) or day.is_first or (day.is_own and had_no_work)


def blocker_of(state: ClusterState, job: Job, day: AwaitedDay) -> Blocker | None:
    """Return work of the job or an upstream job that is unfinished or failed for the date."""
    for step in steps_up_to(state, job):
        if run := _blocking_run(state, step, job, day):
            return Blocker(step.job, run=run)
        due = step.job.next_due
        # After its run for 10:00, an hourly job has more runs to come for that date.
        if due is not None and due < day.end_for(step.job.id):
            return Blocker(step.job, due=due)
        if nodes := _nodes_still_reporting(state, step.job, day):
            return Blocker(step.job, reporting_node=min(nodes))
    for step, failure in _failures(state, job, day):
        # An acknowledged or handled failure only gives the waiting run a warning.
        if not failure.is_waived and not step.is_handled:
            return Blocker(step.job, failure=failure)
    return None


def _blocking_run(state: ClusterState, step: Step, awaited: Job, day: AwaitedDay) -> Run | None:
    """Return a run of the step that has not finished and may do work for the date."""
    # A run without a business date could be one for this date.
    for date in (day.date, None):
        for run in state.runs_of_date(step.job.id, date):
            if _file_search_end(state, run) is None and not _waits_for(run, awaited, day):
                return run
    return None


def _nodes_still_reporting(state: ClusterState, job: Job, day: AwaitedDay) -> list[str]:
    """Return the nodes whose backlog of an autonomous job may contain runs for the date."""
    backlogs = (it for it in state.delegations.of_job(job.id).values() if it.has_backlog)
    return [it.node for it in backlogs if it.reported_until < day.end_for(job.id)]


def settled_at(state: ClusterState, job: Job, day: AwaitedDay) -> datetime | None:
    """Return when the runs that wait for a further file of a complete date would have found one."""
    runs = (
        run for it in steps_up_to(state, job) for run in state.runs_of_date(it.job.id, day.date)
    )
    return max(filter(None, (_file_search_end(state, run) for run in runs)), default=None)


def _gaps(state: ClusterState, job: Job, day: AwaitedDay) -> Iterator[FailedRun]:
    steps = [Step(job)] if job.spec.recovery == "any_success" else steps_up_to(state, job)
    for step in steps:
        for gap in date_result(state, step.job.id, day.date).gaps:
            yield FailedRun(run=gap.run, job_id=step.job.id)


def _failures(state: ClusterState, job: Job, day: AwaitedDay) -> Iterator[tuple[Step, OpenFailure]]:
    flow = date_result(state, job.id, day.date).flow
    for step in steps_up_to(state, job):
        for failure in failures_of_date(state, step.job.id, day.date, flow):
            yield step, failure


def _file_search_end(state: ClusterState, run: Run) -> datetime | None:
    """Return None unless the run is the one of an `@after-end` job that always waits for a file."""
    wait = run.wait
    if wait is None or wait.since is None or not run.is_waiting or not is_from_schedule(run):
        return None
    job = state.job_version(run.job_id, run.job_version)
    if job is None or after_end_delay(job.spec) is None:
        return None
    if wait.continues_work or not all(it.file or it.met_at for it in wait.conditions):
        return None
    steady_seconds = max((it.steady_seconds for it in job.spec.wait_for if it.file), default=0)
    return wait.since + timedelta(seconds=steady_seconds + FILE_SEARCH_SECONDS)


def _waits_for(run: Run, job: Job, day: AwaitedDay) -> bool:
    """Whether the run would block itself, because its job has become upstream of the awaited one."""
    if run.wait is None or run.claimed_at:
        return False
    awaited = ((it.job_id, it.day.date) for it in run.wait.conditions if it.day)
    return (job.id, day.date) in awaited
