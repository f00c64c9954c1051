# Replicated state: CONTRIBUTING.md says how to change it.
"""Checks the conditions on jobs, at the end of each command that may have changed them.

A condition that was met opens again if its date is no longer complete, until the run is claimed.
"""

from datetime import datetime

from msgspec.structs import replace

from croncord.domain.model import Job
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import AwaitedDay, Condition, Evidence
from croncord.state.state import ClusterState
from croncord.state.waiting.completeness import evidence_of, settled_at, steps_up_to
from croncord.state.waiting.progress import with_conditions, with_wait_reopened


def advance_waits(state: ClusterState, at: datetime) -> None:
    index = state.waits
    while index.has_changes:
        _mark_downstream(state)
        changed, index.changed = index.changed, set()
        outdated = {
            run_id
            for job_id, date in changed
            for (day, evidence), runs in index.for_jobs.get(job_id, {}).get(date, {}).items()
            if evidence != _evidence(state, job_id, day)
            for run_id in runs
        }
        for run_id in sorted(outdated):
            run = state.open_runs[run_id]
            if (checked := with_jobs_checked(state, run, at)) != run:
                state.put_run(checked)


def _mark_downstream(state: ClusterState) -> None:
    """Mark the dates of the awaited jobs that are downstream of a changed job."""
    index = state.waits
    touched, index.touched = index.touched, set()
    while index.upstream.outdated:
        job_id = index.upstream.outdated.pop()
        if job_id in index.for_jobs and job_id in state.jobs:
            steps = steps_up_to(state, state.jobs[job_id])
            index.upstream.put(job_id, [it.job.id for it in steps])
    for job_id, dates in touched:
        for awaited in index.upstream.awaited_after(job_id):
            index.mark_awaited(awaited, dates)


def with_jobs_checked(state: ClusterState, run: Run, at: datetime) -> Run:
    if run.wait is None:
        return run
    conditions = []
    for before in run.wait.conditions:
        conditions.append(after := _checked(state, run, before, at))
        if after.day is not None and after.met_at and not before.met_at:
            # If a further file is found until then, the condition opens again.
            settled = settled_at(state, state.jobs[after.job_id], after.day)
            run = replace(run, due_at=max(run.due_at, settled or run.due_at))
    return _with_checked(run, tuple(conditions), at)


def _with_checked(run: Run, conditions: tuple[Condition, ...], at: datetime) -> Run:
    if run.wait is None:
        return run
    is_rechecked = any(it.day for it in conditions)
    wait = replace(run.wait, conditions=conditions, is_rechecked=is_rechecked)
    if run.is_waiting:
        return with_conditions(replace(run, wait=wait), conditions, at)
    if all(it.met_at for it in conditions):
        return replace(run, wait=wait)
    return with_wait_reopened(run, wait)


def upstream_of(state: ClusterState, run: Run, condition: Condition) -> Job | None:
    """Return None if the upstream job was deleted or the dependency is suspended."""
    job = state.jobs.get(run.job_id)
    upstream = state.jobs.get(condition.job_id)
    return upstream if job and upstream and upstream.name not in job.rights.suspended else None


def _checked(state: ClusterState, run: Run, condition: Condition, at: datetime) -> Condition:
    if condition.day is None:
        return condition
    upstream = upstream_of(state, run, condition)
    if upstream is None and not run.is_waiting:  # its work is done, and could never be done again
        return condition
    evidence = evidence_of(state, upstream, condition.day) if upstream else None
    if evidence == condition.evidence:
        return condition
    if evidence is None:
        return replace(condition, met_by="", met_at=None, failed=None)
    return replace(condition, met_by=evidence.run, met_at=at, failed=evidence.failed)


def _evidence(state: ClusterState, job_id: str, day: AwaitedDay) -> Evidence | None:
    job = state.jobs.get(job_id)
    return evidence_of(state, job, day) if job else None
