# Replicated state: CONTRIBUTING.md says how to change it.
"""Deferred runs: a job's own overlap versus the cluster's delay.

A run is active for longer than its script runs: it waits for its assignment, its claim and the
commit of its result. With `overlap = "skip"`, a scheduled run that finds an active run is therefore
*deferred*. It is queued until the script's real start and duration show whether the two would have
overlapped on time.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from croncord.domain.model import Job
from croncord.domain.runs.delays import with_jitter
from croncord.domain.runs.gates import gates_of
from croncord.domain.runs.lifecycle import WITHOUT_NODE, Reason, RunState
from croncord.domain.runs.record import Run

ON_TIME: Final = timedelta(seconds=1)
"""A start within this time is not late."""


class Skip(NamedTuple):
    """The reason why a scheduled run does not start."""

    reason: Reason
    detail: str
    state: RunState = RunState.SKIPPED


class ScriptTime(NamedTuple):
    """A script's start time, and a lower bound of its duration."""

    started_at: datetime
    duration: timedelta


def overlap_with(run_id: str) -> Skip:
    """Return the skip for a real overlap."""
    return Skip(Reason.OVERLAP, f"run {run_id} was still active")


def true_cause(skip: Skip, waiting: Iterable[Run]) -> Skip:
    """Replace a cluster delay by the lack of a node, if that is why one of the runs was deferred."""
    if skip.reason is Reason.CLUSTER_DELAY:
        for run in waiting:
            if run.is_deferred and run.reason is not None and run.reason in WITHOUT_NODE:
                return Skip(run.reason, run.detail, RunState.MISSED)
    return skip


def script_time(run: Run) -> ScriptTime | None:
    """Return the script's time from a run's result; None if the script never started.

    The end of a lost script is unknown. A run that was due while its host was off therefore does not
    overlap with it, and follows the job's misfire policy.
    """
    if run.started_at is None or run.finished_at is None:
        return None
    if run.state is RunState.LOST:  # `finished_at` is when that was noticed, such as after a boot
        return ScriptTime(run.started_at, timedelta())
    return ScriptTime(run.started_at, run.finished_at - run.started_at)


def is_scheduled(run: Run) -> bool:
    """Return whether the job's schedule created the run."""
    return gates_of(run).overlap == "policy"


def ready_at(run: Run, job: Job, now: datetime) -> datetime:
    """Return when the run's current attempt would have started in a cluster without any delay."""
    is_retry = bool(run.attempts) and run.attempts[-1].state is not RunState.LOST
    was_queued = run.assigned_at != run.decided_at
    waited_for_lock = bool(run.locks) and was_queued and (is_retry or not run.is_deferred)
    if waited_for_lock or not is_scheduled(run):
        return max(run.due_at, run.assigned_at or now)
    if is_retry:
        return run.due_at
    return with_jitter(job, run.nominal_time)


def skip_for(
    scheduled_at: datetime, earlier: Run, job: Job, script: ScriptTime | None, now: datetime
) -> Skip | None:
    """Return why `earlier` causes a scheduled time to be skipped; None if it does not so far."""
    created_at = earlier.nominal_time if is_scheduled(earlier) else earlier.decided_at
    if max(created_at, earlier.nominal_time) - scheduled_at > ON_TIME:
        return None
    ready = ready_at(earlier, job, now)
    if scheduled_at - ready > (script.duration if script else timedelta()):
        return None
    if script and script.started_at > scheduled_at and script.started_at - ready > ON_TIME:
        late_seconds = (script.started_at - ready).total_seconds()
        return Skip(Reason.CLUSTER_DELAY, f"run {earlier.id} started {late_seconds:.1f} s late")
    return overlap_with(earlier.id)
