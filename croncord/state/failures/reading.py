# Replicated state: CONTRIBUTING.md says how to change it.
"""The open failures of a job, for every page, command and alert that reports them."""

from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet
from datetime import date, datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.feature_level import Rule
from croncord.domain.jobs.failures import OpenFailure, Silence, Work, work_of
from croncord.domain.jobs.result import RunEntry
from croncord.domain.model import Job
from croncord.domain.runs.record import Run, backfill_key
from croncord.domain.runs.status import status
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.state import ClusterState

GIVEN_UP_WINDOW: Final = timedelta(hours=24)
"""How long a failure still counts whose work is given up, unless its job succeeds."""


def failures_of(state: ClusterState, job: Job) -> list[OpenFailure]:
    """Return the job's entries, including the acknowledged ones."""
    return state.failures.of_job(job.id)


def unacknowledged_count(state: ClusterState, job: Job) -> int:
    count = state.failures.counts.get(job.id, 0)
    return count and count - state.failures.acknowledged_counts[job.id]


def is_still_open(state: ClusterState, run_id: str) -> bool:
    return state.failures.of_run(run_id) is not None


def still_failing(state: ClusterState, job: Job, now: datetime) -> list[OpenFailure]:
    """Return the entries because of which the job counts as failing."""
    return [it for it in failures_of(state, job) if is_failing(state, it, now)]


def can_expire(failure: OpenFailure) -> bool:
    """Whether it stops counting after a time or a success, although it stays listed."""
    known = failure.acknowledgment
    # Routine work counts even if its date is given up: that does not show that the job works.
    return known is not None and not known.only_silences and not known.is_routine


def is_failing(state: ClusterState, failure: OpenFailure, now: datetime) -> bool:
    if not can_expire(failure):
        return True
    if now - failure.failed_at > GIVEN_UP_WINDOW:
        return False
    return not has_succeeded_since(state, failure.job_id, failure.failed_at)


def has_succeeded_since(state: ClusterState, job_id: str, since: datetime) -> bool:
    """Whether the job has, with whatever work."""
    succeeded_at = state.result_of(job_id).succeeded_at
    return succeeded_at is not None and succeeded_at >= since


def is_idle(state: ClusterState, run: Run) -> bool:
    """Whether it had nothing to do, and so does not show that the job works.

    A job for the first Monday of the month is as broken on Tuesday as it was on Monday.
    """
    return run.had_no_work and state.has(Rule.IDLE_RUNS)


def is_guarded_at_level_7(state: ClusterState, run: Run) -> bool:
    """Whether an adopted entry's command did not start, so that it may still be broken."""
    if state.has(Rule.IDLE_RUNS):
        return False
    return run.had_no_work and run.job_id in ADOPTIONS.of(state)


def failing_job_set(state: ClusterState) -> AbstractSet[str]:
    """Like `jobs_with_failures`, but cheaper because it has no order."""
    return state.failures.counts.keys()


def jobs_with_failures(state: ClusterState) -> Iterable[str]:
    """Return the IDs of the jobs that have open failures, newest first."""
    return state.failures.job_ids()


def failures_of_date(
    state: ClusterState, job_id: str, day: date, flow: str
) -> Iterator[OpenFailure]:
    """Yield the entries, also acknowledged ones, that a date has although `flow` has succeeded."""
    for it in state.failures.of_job(job_id):
        is_tolerated = bool(it.group) and it.run.flow == flow  # by its rollout
        if it.business_date != day or is_tolerated:
            continue
        rule = status(it.run).date
        if rule == "counts" or (rule == "ignored" and it.work.has_inputs):
            yield it


def work_of_run(state: ClusterState, job: Job, run: Run) -> Work:
    defined = job if run.job_version == job.version else state.job_version(job.id, run.job_version)
    return work_of(run, job, defined=(defined or job).spec, is_awaited=state.has_waiters(job.name))


def silence_of(state: ClusterState, run: Run) -> Silence | None:
    """Return None unless a report can still replace the record."""
    owner = state.delegations.of_job(run.job_id).get(run.delegated_to)
    if owner is None or not run.is_unreported or run.nominal_time <= owner.reported_until:
        return None
    return Silence(node=owner.node, since=owner.reported_until)


def new_failure(state: ClusterState, job: Job, run: Run) -> OpenFailure:
    return OpenFailure(
        job_id=job.id,
        work=work_of_run(state, job, run),
        # The entry has none if the run began its workflow run because the first node was down.
        run=replace(RunEntry.of(run), flow=run.flow_id),
        business_date=run.business_date,
        last_due=None if run.is_date_given else run.nominal_time,
        group=run.group,
        backfill=backfill_of(run),
        since=run.nominal_time if run.is_unreported else run.finished_at or run.decided_at,
        silence=silence_of(state, run),
    )


def repeated_failure(state: ClusterState, run: Run) -> OpenFailure | None:
    """Return the open failure of an earlier run of the same step in the same workflow run."""
    job = state.jobs.get(run.job_id)
    if job is None or job.id not in state.failures.counts:
        return None
    found = state.failures.in_slot(new_failure(state, job, run).slot)
    if found is None or found.run.id != run.id:
        return found
    # A late result corrects the run's own loss, which leaves the failure that the loss replaced.
    earlier = found.before_loss
    return replace(found, run=earlier) if earlier and earlier.flow == run.flow_id else None


def backfill_of(run: Run) -> str:
    return run.inherited.backfill or backfill_key(run.job_id, run.backfill)
