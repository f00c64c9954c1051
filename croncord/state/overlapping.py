# Replicated state: CONTRIBUTING.md says how to change it.
"""What a job's overlap policy keeps from being in hand side by side."""

from collections.abc import Callable, Iterable

from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.policy import overlap_scope
from croncord.domain.runs.record import Run
from croncord.state.run_queues import is_in_scope
from croncord.state.state import ClusterState


def overlapping_runs(state: ClusterState, job: Job, run_id: str, target: str) -> list[Run]:
    """Return the other open runs that a run for that target may have to wait for.

    Runs of a backfill are outside of it: they have a limit of their own.
    """
    return _others_in_scope(state.runs_of_job, job, run_id, target)


def overlapping_active_runs(state: ClusterState, job: Job, run_id: str, target: str) -> list[Run]:
    """Return those of `overlapping_runs` that have a node, without reading the queued ones."""
    return _others_in_scope(state.active_runs, job, run_id, target)


def _others_in_scope(
    runs_of: Callable[[str, str], Iterable[Run]], job: Job, run_id: str, target: str
) -> list[Run]:
    scope = overlap_scope(job.spec.target, target)
    return [it for it in runs_of(job.id, scope) if it.id != run_id and is_in_scope(it, job, scope)]


def active_in_backfill(state: ClusterState, run: Run) -> list[Run]:
    """Return the other runs of a run's backfill that have a node."""
    active = state.active_runs(run.job_id)
    return [other for other in active if other.backfill == run.backfill and other.id != run.id]


def blocking_run(state: ClusterState, job: Job, run_id: str, target: str) -> str:
    """Return the run in hand that the job's policy does not allow another beside, or nothing."""
    if job.spec.overlap == "allow":
        return ""
    active = [other.id for other in overlapping_active_runs(state, job, run_id, target)]
    if state.level >= 2:  # their order is another one on a node that began with a snapshot
        active.sort()
    return next(iter(active), "")


def running_beside(state: ClusterState, run: Run) -> str:
    """Return a running run that one which was given to a node may not start beside, or nothing.

    There is one when its node was silent, and came back with it after the other was given out. A job that
    allows it by now has one at any time, so nothing waits for that.
    """
    job = state.job_version(run.job_id, run.job_version)
    if job is None or run.trigger is Trigger.BACKFILL:
        return ""
    if "allow" in {job.spec.overlap, state.jobs.get(run.job_id, job).spec.overlap}:
        return ""
    others = overlapping_active_runs(state, job, run.id, run.target)
    return next((other.id for other in others if other.state is RunState.RUNNING), "")
