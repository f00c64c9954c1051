# Replicated state: CONTRIBUTING.md says how to change it.
"""The beginning and the end of a run's wait."""

from datetime import datetime

from msgspec.structs import replace

from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.domain.runs.wait import WAITING_MAX, Condition, Wait, WaitEnd
from croncord.state.state import ClusterState


def with_wait(state: ClusterState, job: Job, run: Run) -> Run:
    """Return a new run with the conditions of its job, unless it has them already."""
    if not job.spec.wait_for or run.wait is not None or not run.is_open:
        return run
    found = ((it, state.job_named(it.job)) for it in job.spec.wait_for)
    conditions = tuple(
        Condition(job=it.job, job_id=upstream.id if upstream else "", file=it.file, is_new=it.new)
        for it, upstream in found
    )
    return replace(run, wait=Wait(conditions=conditions))


def with_wait_warning(run: Run) -> Run:
    """Return a finished attempt that is no plain success if its inputs may have been incomplete."""
    warning = run.wait.warning if run.wait else ""
    if not warning or run.state is not RunState.SUCCEEDED:
        return run
    detail = "; ".join(filter(None, (warning, run.detail)))
    return replace(run, reason=run.reason or Reason.WARNING, detail=detail)


def is_wait_limit_reached(state: ClusterState, job: Job, *, planned: int = 0) -> bool:
    waiting = len(state.waits.unstarted.get(job.id, ()))
    return bool(job.spec.wait_for) and waiting + planned >= WAITING_MAX


def with_conditions(run: Run, conditions: tuple[Condition, ...], at: datetime) -> Run:
    if run.wait is None:
        return run
    run = replace(run, wait=replace(run.wait, conditions=conditions))
    return with_wait_ended(run, "met", at) if all(it.met_at for it in conditions) else run


def with_wait_ended(run: Run, end: WaitEnd, at: datetime, released_by: str = "") -> Run:
    """Return the run as ready for the next gate. Its misfire window begins now."""
    if run.wait is None:
        return run
    wait = replace(run.wait, end=end, ended_at=at, released_by=released_by)
    return replace(run, wait=wait, due_at=max(run.due_at, at))


def with_wait_reopened(run: Run, wait: Wait) -> Run:
    """Return an unclaimed run as waiting again. The leader then sets the end of the wait anew."""
    wait = replace(wait, end=None, ended_at=None, since=None, until=None)
    if not run.is_held:  # it no longer waits for a node or a lock
        run = replace(run, reason=None, detail="")
    return replace(run.unassigned(), wait=wait, turn=None)
