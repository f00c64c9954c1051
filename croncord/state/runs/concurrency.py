# Replicated state: CONTRIBUTING.md says how to change it.
"""Finds the runs that conflict under a job's concurrency policy."""

from collections.abc import Callable, Iterable

from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.state.state import ClusterState
from croncord.state.tables.run_queues import is_in_scope


def overlapping_runs(state: ClusterState, job: Job, run_id: str, target: str) -> list[Run]:
    """Return the other active runs that a run for that target may have to wait for.

    Backfill runs are excluded: they have their own limit.
    """
    return _others_in_scope(state.runs_of_job, job, run_id, target)


def overlapping_with_node(state: ClusterState, job: Job, run_id: str, target: str) -> list[Run]:
    """Return those of `overlapping_runs` that have a node, without reading the queued ones.

    Group members do not block each other here; see `croncord.state.groups.overlap`.
    """
    run = state.open_runs.get(run_id)
    runs_of = state.ungrouped_runs if run and run.group else state.runs_with_node
    return _others_in_scope(runs_of, job, run_id, target)


def _others_in_scope(
    runs_of: Callable[[str, str], Iterable[Run]], job: Job, run_id: str, target: str
) -> list[Run]:
    scope = overlap_scope(job.spec.target, target)
    return [it for it in runs_of(job.id, scope) if it.id != run_id and is_in_scope(it, job, scope)]


def backfill_runs_with_node(state: ClusterState, run: Run) -> list[Run]:
    """Return the other runs of a run's backfill that have a node and are not in a group."""
    assigned = state.ungrouped_runs(run.job_id)
    return [other for other in assigned if other.backfill == run.backfill and other.id != run.id]


def blocking_run(state: ClusterState, job: Job, run_id: str, target: str) -> str:
    """Return the ID of an assigned run that blocks this one under the policy, or empty."""
    if job.spec.overlap == "allow":
        return ""
    assigned = (other.id for other in overlapping_with_node(state, job, run_id, target))
    return min(assigned, default="")  # the index order differs on a node that restored a snapshot


def running_beside(state: ClusterState, run: Run) -> str:
    """Return the ID of a running run that blocks this assigned run, or empty.

    This happens when an unreachable node reconnects with a run after this one was assigned. If the
    job now allows overlap, nothing blocks, because it may always have a running run.
    """
    job = state.job_version(run.job_id, run.job_version)
    if job is None or run.trigger is Trigger.BACKFILL:
        return ""
    if "allow" in {job.spec.overlap, state.jobs.get(run.job_id, job).spec.overlap}:
        return ""
    others = overlapping_with_node(state, job, run.id, run.target)
    twins = (it for it in state.reconnected_members(job.id) if it.id != run.id)
    others += (it for it in twins if (it.target, it.item) == (run.target, run.item))
    return next((other.id for other in others if other.state is RunState.RUNNING), "")
