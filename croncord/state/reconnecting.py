# Replicated state: CONTRIBUTING.md says how to change it.
"""A node comes back with scripts that were taken for lost: their runs are followed again.

While a node is silent nobody can know whether its scripts live. Its runs end as `lost`, and what their
jobs say of that decides what starts meanwhile. When it is back and a script still runs, the run is
running again: it can be killed, and counts for overlap, locks and places like any other.
"""

from datetime import datetime

import msgspec

from croncord.domain.runs.lifecycle import Reason, RunEvent, RunState, move
from croncord.domain.runs.record import LogInfo, Reconnected, Run
from croncord.state.commands import ReconnectRuns
from croncord.state.endings import last_attempt_again
from croncord.state.state import ClusterState, Outcome, refuse


def lost_attempt(state: ClusterState, node: str, run_id: str, attempt: int) -> Run | None:
    """Return the row of a node's attempt that was taken for lost and that it may go on with.

    Not when a further attempt was begun meanwhile, nor when the job was deleted.
    """
    run = state.lost.get(run_id) or state.open_runs.get(run_id)
    if run is not None and run.state is RunState.PENDING and run.attempts:
        run = last_attempt_again(run)
    if run is None or run.state is not RunState.LOST or run.job_id not in state.jobs:
        return None
    return run if (run.node, run.attempt) == (node, attempt) else None


def reconnect_runs(state: ClusterState, command: ReconnectRuns) -> Outcome:
    """Let runs go on that were taken for lost; the value holds the accepted ids.

    Only of a node that answers: the leader would take them for lost again.
    """
    node = state.nodes.get(command.node)
    if node is None or not node.up:
        return refuse("conflict", f"the leader has not heard from {command.node} yet")
    accepted = []
    for claim in command.claims:
        run = lost_attempt(state, command.node, claim.run_id, claim.attempt)
        state_after = None if run is None else move(run.state, RunEvent.RECONNECT)
        if run is None or state_after is None:
            continue
        state.reopen_run(
            msgspec.structs.replace(
                as_reconnected(state, run, command.at),
                state=state_after,
                reason=None,
                finished_at=None,
                ended_by="",
                ended_term=0,
                log=LogInfo(),
                detail="",
            )
        )
        accepted.append(run.id)
    return Outcome(tuple(accepted))


def as_reconnected(state: ClusterState, run: Run, at: datetime) -> Run:
    """Return the row of a lost run with a note that its node is back."""
    before = run.reconnected
    had_ended = run.id in state.lost or (before is not None and before.had_ended)
    note = Reconnected(lost_at=run.finished_at or at, at=at, had_ended=had_ended)
    return msgspec.structs.replace(run, reconnected=note)


def may_still_run(state: ClusterState, run_id: str) -> Run | None:
    """Return the row of a lost run whose node fell silent, so that its script may live on."""
    run = state.lost.get(run_id) if state.level >= 2 else None
    is_away = run is not None and run.reason is Reason.NODE_DOWN and run.node in state.nodes
    return run if is_away else None
