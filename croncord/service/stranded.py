"""Overdue runs: no node can take them, or their node does not start them."""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from itertools import islice
from typing import Final

from croncord.domain.eligibility import is_leaving
from croncord.domain.lifecycle import Reason, RunState, Trigger
from croncord.domain.preview import iso_utc
from croncord.domain.run import Run
from croncord.domain.run_history import REASONS
from croncord.service.caller import Caller
from croncord.service.lookup import sees_job_id
from croncord.service.pending_reason import drained_nodes, held_up, no_node, refusing_nodes
from croncord.service.state_client import StateClient
from croncord.service.views import Time, View
from croncord.state.state import ClusterState
from croncord.vitals import NodeReport

AFTER: Final = timedelta(seconds=60)
"""A node that restarts is back before."""
_SHOWN: Final = 100


class StrandedRun(View, frozen=True, kw_only=True):
    """An overdue run: no node can run it, or its assigned node has not started it."""

    job: str
    job_id: str
    run: str
    due_at: Time
    reason: str
    """Why it has not started, in words."""


def stranded_runs(
    state_client: StateClient, caller: Caller | None, node_reports: Sequence[NodeReport]
) -> list[StrandedRun]:
    """Return those that the caller may know of, the oldest first, a hundred at most.

    None stands for the node itself, which may know of all.
    """
    return list(islice(_stranded(state_client, caller, node_reports), _SHOWN))


def _stranded(
    state_client: StateClient, caller: Caller | None, node_reports: Sequence[NodeReport]
) -> Iterator[StrandedRun]:
    state, leader = state_client.state, state_client.leader()
    if leader is None or state.paused:
        return
    since = state_client.now() - AFTER
    late = [run for run in state.open_runs.values() if _is_late(run, since)]
    for run in sorted(late, key=lambda run: run.due_at):
        is_visible = caller is None or sees_job_id(state, caller, run.job_id)
        if is_visible and (reason := _reason(state, run, leader, node_reports)):
            yield StrandedRun(
                job=run.job,
                job_id=run.job_id,
                run=run.id,
                due_at=iso_utc(run.due_at),
                reason=reason,
            )


def _is_late(run: Run, since: datetime) -> bool:
    """Whether a run has waited for a node, or for its node to start it, from before `since`."""
    if run.state is not RunState.PENDING or run.awaits_approval or run.due_at >= since:
        return False
    return run.node is None or (run.assigned_at or run.decided_at) < since


def _is_for_leaving_worker(state: ClusterState, run: Run) -> bool:
    """Whether a join or boot run waits for an ephemeral worker that may not come back."""
    node = state.nodes.get(run.target)
    return run.trigger is Trigger.EVERY_NODE and bool(run.by and node and is_leaving(node))


def _reason(state: ClusterState, run: Run, leader: str, node_reports: Sequence[NodeReport]) -> str:
    """Return why a late run does not start; empty when it only waits for other runs to end."""
    job = state.job_version(run.job_id, run.job_version)
    if job is None or _is_for_leaving_worker(state, run):
        return ""
    if run.node is not None:
        return "" if held_up(state, run) else f"node {run.node} has not started the run"
    reason = no_node(state, run, job, leader, node_reports)
    if reason is Reason.NODE_DOWN and (drained := drained_nodes(state, run, job)):
        return drained
    if reason is Reason.NO_TARGET and (refusing := refusing_nodes(state, run, job)):
        return refusing
    return "" if reason is None or reason is Reason.NO_CAPACITY else REASONS[reason](job.spec)
