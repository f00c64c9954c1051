"""Finds the assigned runs that may need a decision although their node is healthy.

A plan reads only the nodes of these runs, and those that are down or under resource pressure. The
findings are kept in `state.queues.assigned`, so each run is read once and not in every plan.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta

from croncord.domain.runs import start_window
from croncord.domain.runs.gates import queues
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.scheduler.holds import Holds
from croncord.state.cluster.worker_orders import was_given_to_worker
from croncord.state.cluster.zone_rules import zone_revision
from croncord.state.runs.concurrency import running_beside
from croncord.state.state import ClusterState

_SHORTEST_WINDOW = timedelta(seconds=start_window.LATE_AFTER_SECONDS)


def review_assigned(state: ClusterState, holds: Holds, now: datetime) -> None:
    """Update `state.queues.assigned` from the runs that have changed."""
    notes = state.queues.assigned
    _reset_if_outdated(state, now)
    for run in _take_unread(state):
        assert run.node is not None, "only assigned runs are listed"
        is_unclaimed = run.state is RunState.PENDING
        if is_unclaimed and (queues(run) or run.locks):
            notes.may_queue.add(run.id)
        if is_unclaimed or run.node not in state.nodes:
            until = _undisturbed_until(state, holds, run)
            if until is None or now > until:
                notes.watched[run.id] = run.node
            else:
                notes.valid_until = min(notes.valid_until, until)


def _reset_if_outdated(state: ClusterState, now: datetime) -> None:
    """Read the runs again if the notes have expired, or a job, a node or a calendar has changed."""
    notes = state.queues.assigned
    calendars = (state.calendars.digest, zone_revision(state))
    basis = state.level, state.nodes.digest, state.definitions_stamp, calendars
    if basis == notes.basis and now <= notes.valid_until:
        return
    notes.reset(basis)
    for name in state.nodes_with_runs():
        # A claimed run needs a decision only if its node was removed.
        runs_of = state.unclaimed_runs if name in state.nodes else state.runs_of_node
        notes.unread.update((it.id, it) for it in runs_of(name))


def _take_unread(state: ClusterState) -> Iterable[Run]:
    """Return the changed runs and those that they may block, as a lost run that reconnects does."""
    notes = state.queues.assigned
    runs, notes.unread = notes.unread, {}
    for scope in filter(None, {_scope_blocked_by(state, it) for it in runs.values()}):
        runs.update((it.id, it) for it in state.runs_with_node(*scope))
    return runs.values()


def _scope_blocked_by(state: ClusterState, run: Run) -> tuple[str, str] | None:
    """Return the job ID and target of the runs for which `running_beside` may name this one."""
    job = state.job_version(run.job_id, run.job_version)
    if job is None or len(state.versions_in_use(job.id)) > 1:
        return run.job_id, ""  # all runs, because the policy may differ between versions
    if run.state is RunState.PENDING or job.spec.overlap == "allow":
        return None
    return job.id, overlap_scope(job.spec.target, run.target)


def _undisturbed_until(state: ClusterState, holds: Holds, run: Run) -> datetime | None:
    """Return until when the run needs no decision on a healthy node; None if it may need one now."""
    job = state.jobs.get(run.job_id)
    node = state.nodes.get(run.node or "")
    if job is None or node is None:
        return None
    if run.is_node_of_group:  # a rollout is held if a node that it has changed goes down
        return None
    if was_given_to_worker(run, node):  # it has to be assigned again
        return None
    if running_beside(state, run):  # it may have to be skipped
        return None
    if job.spec.calendars:  # a blackout that begins after the due time holds the run too
        return None if holds.cause_of(run) else run.due_at
    # It is missed if its node does not claim it within its start window.
    return max(run.due_at, run.assigned_at or run.due_at) + _SHORTEST_WINDOW
