"""Overdue runs: no node can take them, or their node does not start them."""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from itertools import islice
from typing import Final

from croncord.domain.jobs.eligibility import is_leaving
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.record import Run
from croncord.operations.cluster import StrandedRun
from croncord.protocol.vitals import NodeReport
from croncord.scheduler.admission import Admission, Blocked, Requirements
from croncord.scheduler.obstacles import obstacle_for, obstacle_of
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees_job_id
from croncord.service.runs.pending_reason import held_up
from croncord.service.state_client import StateClient
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

AFTER: Final = timedelta(seconds=60)
"""Long enough for a node to restart."""
_SHOWN: Final = 100


def stranded_runs(
    state_client: StateClient, caller: Caller | None, node_reports: Sequence[NodeReport]
) -> list[StrandedRun]:
    """Return up to 100 overdue runs that the caller may see, oldest first.

    A `caller` of None is the node itself, which sees all runs.
    """
    return list(islice(_stranded(state_client, caller, node_reports), _SHOWN))


def _stranded(
    state_client: StateClient, caller: Caller | None, node_reports: Sequence[NodeReport]
) -> Iterator[StrandedRun]:
    state = state_client.state
    leader = state_client.leader()
    if leader is None or state.paused:
        return
    since = state_client.now() - AFTER
    late = [run for run in state.open_runs.values() if _is_late(run, since)]
    if not late:
        return
    reasons = _Reasons(state, leader, node_reports)
    for run in sorted(late, key=lambda run: run.due_at):
        is_visible = caller is None or sees_job_id(state, caller, run.job_id)
        if is_visible and (reason := reasons.of(run)):
            yield StrandedRun(
                job=run.job,
                job_id=run.job_id,
                run=run.id,
                due_at=iso_utc(run.due_at),
                reason=reason,
            )


def _is_late(run: Run, since: datetime) -> bool:
    """Whether a run has waited for a node, or for its node to start it, from before `since`."""
    if (
        run.state is not RunState.PENDING
        or run.lacks_turn
        or run.is_unreported
        or run.awaits_approval
        or run.is_waiting
        or run.due_at >= since
    ):
        return False
    return run.node is None or (run.assigned_at or run.decided_at) < since


def _is_for_leaving_worker(state: ClusterState, run: Run) -> bool:
    """Whether a join or boot run waits for an ephemeral worker that may not come back."""
    node = state.nodes.get(run.target)
    return run.trigger is Trigger.EVERY_NODE and bool(run.by and node and is_leaving(node))


class _Reasons:
    """Explains overdue runs. Checks the nodes once for all runs with the same requirements."""

    def __init__(
        self, state: ClusterState, leader: str, node_reports: Sequence[NodeReport]
    ) -> None:
        self._state = state
        self._admission = Admission.from_reports(state, node_reports, leader)
        self._by_version: dict[tuple[str, int, str], str] = {}

    def of(self, run: Run) -> str:
        """Return why a late run does not start; empty if it only waits for other runs to end."""
        state = self._state
        if run.target and _is_for_leaving_worker(state, run):
            return ""
        if run.node is not None:
            if state.job_version(run.job_id, run.job_version) is None or held_up(state, run):
                return ""
            obstacle = obstacle_of(self._admission, run)
            return obstacle.text if obstacle else f"node {run.node} has not started the run"
        key = run.job_id, run.job_version, run.target
        if key not in self._by_version:
            job = state.job_version(run.job_id, run.job_version)
            self._by_version[key] = "" if job is None else self._without_node(run, job)
        return self._by_version[key]

    def _without_node(self, run: Run, job: Job) -> str:
        needs = Requirements.of(self._state, job, run.required_node)
        if not isinstance(self._admission.candidates(needs), Blocked):  # at most a full node
            return ""
        obstacle = obstacle_for(self._admission, needs)
        return obstacle.text if obstacle else ""
