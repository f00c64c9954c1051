# Replicated state: CONTRIBUTING.md says how to change it.
"""Restores lost runs when their node reconnects with the scripts still running.

While a node is unreachable, the state of its scripts is unknown. Its runs end as `lost`, and their
jobs' settings decide what starts meanwhile. If a script is still running when the node returns, its
run becomes running again: it can be killed and counts toward the concurrency policy, locks and
capacity.
"""

from datetime import datetime

import msgspec

from croncord.domain.jobs.failures import OpenFailure
from croncord.domain.runs.lifecycle import Reason, RunEvent, RunState, move
from croncord.domain.runs.record import LogInfo, Reconnected, Run
from croncord.domain.runs.status import status
from croncord.state.command import Command
from croncord.state.failures.reading import new_failure
from croncord.state.failures.recording import withdraw_loss
from croncord.state.groups.group import retract_loss
from croncord.state.runs.after_end import update_next_due
from croncord.state.runs.claims import Claim
from croncord.state.runs.retries import as_last_attempt, next_attempt_in
from croncord.state.state import ClusterState, Outcome, refuse


def lost_attempt(state: ClusterState, node: str, run_id: str, attempt: int) -> Run | None:
    """Return the record of a lost attempt that its node may resume.

    Returns None if another attempt has started, or the job was deleted and is not autonomous.
    """
    run = state.lost.get(run_id) or state.open_runs.get(run_id)
    if run is not None and run.state is RunState.PENDING and run.attempts:
        run = as_last_attempt(run)
    if run is None or run.state is not RunState.LOST:
        return None
    if run.job_id not in state.jobs and not (run.delegated_to and run.job_id in state.deleted_jobs):
        return None
    return run if (run.node, run.attempt) == (node, attempt) else None


class ReconnectRuns(Command[tuple[str, ...]], frozen=True, kw_only=True, tag="ReconnectRuns"):
    """Report attempts that were marked lost but are still running on a reconnected node."""

    is_audited = False

    node: str
    claims: tuple[Claim, ...]

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Set lost runs back to running; the value is the accepted IDs.

        The node must be marked up, or the leader would mark the runs lost again.
        """
        node = state.nodes.get(self.node)
        if node is None or not node.up:
            return refuse("conflict", f"the leader has not heard from {self.node} yet")
        accepted = []
        for claim in self.claims:
            run = lost_attempt(state, self.node, claim.run_id, claim.attempt)
            if run is None:
                continue
            reopen(state, as_reconnected(state, run, self.at), self.at)
            accepted.append(run.id)
        return Outcome(tuple(accepted))


def reopen(state: ClusterState, lost: Run, at: datetime) -> None:
    """Make a lost run active again, and take back what its loss has counted."""
    retract_loss(state, lost.id)
    withdraw_loss(state, lost.id)
    state.reopen_run(
        msgspec.structs.replace(
            lost,
            state=move(lost.state, RunEvent.RECONNECT),
            reason=None,
            finished_at=None,
            ended_by="",
            ended_term=0,
            log=LogInfo(),
            detail="",
        )
    )
    if job := state.jobs.get(lost.job_id):
        update_next_due(state, job, at)


def is_owed_retry(state: ClusterState, ended: Run) -> bool:
    """Check whether a lost run's late result calls for a retry that no other run has replaced."""
    if ended.id not in state.lost:
        return False
    if next_attempt_in(state, ended) is None:
        return False
    failure = _failure_since_loss(state, state.lost[ended.id])
    if failure is None or failure.is_waived:
        return False
    return not state.has_run(ended.job_id, lambda it: it.rerun_of in (ended.id, failure.run.id))


def _failure_since_loss(state: ClusterState, lost: Run) -> OpenFailure | None:
    """Return the run's open failure, also if runs that were missed meanwhile have taken it over."""
    if own := state.failures.of_run(lost.id):
        return own
    first = new_failure(state, state.jobs[lost.job_id], lost)
    known = state.failures.get(first.key)
    if known is None or known.since > first.since or status(known.run).broke != "no":
        return None
    return known


def as_reconnected(state: ClusterState, run: Run, at: datetime) -> Run:
    """Return a lost run's record with the reconnection noted."""
    before = run.reconnected
    had_ended = run.id in state.lost or (before is not None and before.had_ended)
    note = Reconnected(
        lost_at=run.finished_at or at, at=at, had_ended=had_ended, attempt=run.attempt
    )
    return msgspec.structs.replace(run, reconnected=note)


def may_still_run(state: ClusterState, run_id: str) -> Run | None:
    """Return a lost run whose script may still be running on an unreachable node."""
    run = state.lost.get(run_id)
    is_away = run is not None and run.reason is Reason.NODE_DOWN and run.node in state.nodes
    return run if is_away else None
