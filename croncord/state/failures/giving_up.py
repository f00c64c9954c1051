# Replicated state: CONTRIBUTING.md says how to change it.
"""Whether an acknowledgment only silences a failure, or also gives up its work.

Work that a schedule will repeat is never given up. That is decided when the user acknowledges,
and the reply says so, so a later edit or pause gives up nothing.
"""

from collections.abc import Iterator
from datetime import datetime
from itertools import combinations

from msgspec.structs import replace

from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.failures import ANY, OpenFailure, values_digest
from croncord.domain.model import Instant, Job, JobSpec
from croncord.domain.runs.gates import gates_of
from croncord.domain.runs.placement import is_in_target
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import status
from croncord.state.quiet.table import pause_details
from croncord.state.state import ClusterState, FeatureTable

GIVEN_UP = FeatureTable("given_up", Instant)
"""By job ID, when a success removed failures without doing their work. Until the next failure."""


def is_given_up(failure: OpenFailure) -> bool:
    known = failure.acknowledgment
    if known is None or known.only_silences:
        return False
    return not known.is_routine or _is_for_one_date(failure)


def is_given_up_skip(state: ClusterState, run: Run) -> bool:
    """Whether a user has given up such a skip. A retired step would otherwise alert every day.

    The step's further skips for the same cause are neither listed nor sent until it has succeeded.
    """
    is_stopped_step = status(run).alert == "stopped" and gates_of(run).skip_alert == "step"
    if not is_stopped_step:
        return False
    if state.failures.of_run(run.id):  # its own work is owed, such as a rerun's
        return False
    return any(
        it.work.values == ANY and it.run.reason == run.reason and is_given_up(it)
        for it in state.failures.of_job(run.job_id)
    )


def would_give_up(state: ClusterState, failure: OpenFailure, now: datetime) -> bool:
    """Whether an acknowledgment without an end time, and for this error only, gives it up."""
    return _is_for_one_date(failure) or not is_routine(state, failure, now)


def _is_for_one_date(failure: OpenFailure) -> bool:
    """Whether the next scheduled run, which has another date, leaves it undone."""
    return failure.work.date is not None


def was_given_up(state: ClusterState, job_id: str, since: datetime) -> bool:
    """Whether that is how a job's failure has ended, which began at `since`."""
    removed_at = GIVEN_UP.of(state).get(job_id)
    if removed_at is not None and removed_at >= since:
        return True
    return any(
        it.acknowledgment and it.acknowledgment.at >= since and is_given_up(it)
        for it in state.failures.of_job(job_id)
    )


def with_routine_noted(state: ClusterState, failure: OpenFailure, now: datetime) -> OpenFailure:
    """Record on its acknowledgment, if it has one, that a schedule will do the same work."""
    known = failure.acknowledgment
    if known is None or known.is_routine:
        return failure
    return replace(
        failure, acknowledgment=replace(known, is_routine=is_routine(state, failure, now))
    )


def is_routine(state: ClusterState, failure: OpenFailure, now: datetime) -> bool:
    """Whether a schedule will do the same work, apart from its date."""
    job = state.jobs.get(failure.job_id)
    work = failure.work
    if job is None or failure.is_overflow:
        return False
    if work.time is not None or (work.date is not None and failure.last_due is None):
        return False  # a backfill, or a run for a given date
    # A node of an every-node job may not have come back after a restore.
    if work.node and not is_in_target(job.spec.target, state.nodes, work.node):
        return False
    if not {*work.files} <= {it.file for it in job.spec.wait_for}:  # it matched a pattern
        return False
    accepts_any = work.values == ANY or job.spec.recovery == "any_success"
    return any(
        accepts_any or values_digest(values, job.spec) == work.values
        for values in _scheduled_values(state, job, now)
    )


def _scheduled_values(state: ClusterState, job: Job, now: datetime) -> Iterator[dict[str, str]]:
    """Yield the parameter values that the schedules of a job and of its upstream jobs start with."""
    seen = {job.id}
    pending = [job]
    while pending:
        step = pending.pop()
        if _is_retired(state, step, now):
            continue
        if _has_schedule(step):
            yield from _values_by_schedule(step.spec)
        elif step.spec.heartbeat or step.spec.expect_within_seconds:  # another scheduler starts it
            yield {}
        for upstream in _routine_upstream_jobs(state, step):
            if upstream.id not in seen:
                seen.add(upstream.id)
                pending.append(upstream)


def _is_retired(state: ClusterState, job: Job, now: datetime) -> bool:
    """Whether its end date has passed, or a user has paused it without an end."""
    if job.spec.end_at is not None and job.spec.end_at <= now:
        return True
    return job.spec.paused and not job.is_auto_paused and not pause_details(state, job.id).until


def _has_schedule(job: Job) -> bool:
    # A job with `@after-end` has no `next_due` during its runs and pauses.
    return job.next_due is not None or after_end_delay(job.spec) is not None


def _values_by_schedule(spec: JobSpec) -> Iterator[dict[str, str]]:
    """Yield the values of each schedule, and of each two that may be due at once."""
    values = [
        {it.name: it.by_schedule[text] for it in spec.parameters if text in it.by_schedule}
        for text in spec.schedule
    ]
    yield from values
    yield from (first | second for first, second in combinations(filter(None, values), 2))


def _routine_upstream_jobs(state: ClusterState, job: Job) -> Iterator[Job]:
    """Yield those whose success starts the job. One that handles failures may never run again."""
    for it in job.spec.after:
        is_routine_trigger = it.on != "failure" and it.job not in job.rights.suspended
        if is_routine_trigger and (upstream := state.job_named(it.job)):
            yield upstream
