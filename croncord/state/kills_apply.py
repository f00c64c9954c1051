# Replicated state: CONTRIBUTING.md says how to change it.
"""Commands that cancel a queued run or kill a running one."""

import msgspec

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Kill, Run
from croncord.state.approval_rules import as_requested
from croncord.state.commands import ReportKill, RequestKill
from croncord.state.endings import end_run, not_launched
from croncord.state.reconnecting import may_still_run
from croncord.state.state import ClusterState, Outcome, refuse


def request_kill(state: ClusterState, command: RequestKill) -> Outcome:
    """Cancel a queued run, or record the kill request on a running one. Idempotent.

    A lost run's script may still be running on an unreachable node. It is killed when the node
    reconnects.
    """
    run = state.open_runs.get(command.run_id) or may_still_run(state, command.run_id)
    if run is None:
        return refuse(
            "conflict", "the run has already finished", before="the run has ended already"
        )
    if run.kill is not None:
        return Outcome(run)
    if state.level >= 4 and run.awaits_approval:
        detail = "the run was canceled before it was approved"
        row = not_launched(run, RunState.SKIPPED, Reason.REFUSED, command, detail)
        return Outcome(row, rows=tuple(end_run(state, row, command)))
    if run.inherited.request is None and (by := _caused_by(state, run, command)):
        run = as_requested(state, run, by)  # the kill can start failure handlers
    job = state.job_version(run.job_id, run.job_version)
    grace_seconds = command.grace_seconds
    if grace_seconds is None:
        grace_seconds = job.spec.kill_grace_seconds if job else 10
    kill = Kill(
        requested_at=command.at, by=command.by, grace_seconds=grace_seconds, reason=command.reason
    )
    if run.state is RunState.PENDING:
        kill = msgspec.structs.replace(kill, confirmed_at=command.at)
        row = msgspec.structs.replace(
            run,
            state=RunState.KILLED,
            reason=command.reason,
            finished_at=command.at,
            ended_by=command.by,
            kill=kill,
        )
        return Outcome(row, rows=tuple(end_run(state, row, command)))
    run = msgspec.structs.replace(run, kill=kill)
    if not run.is_open:
        state.close_run(run)
        return Outcome(run, rows=(run,))
    state.put_run(run)
    return Outcome(run)


def _caused_by(state: ClusterState, run: Run, command: RequestKill) -> str:
    """Return the user or token behind a kill, also through a run that replaces this one."""
    if command.by.startswith(("user:", "token:")):
        return command.by
    others = state.runs_of_job(run.job_id) if command.reason is Reason.REPLACED else []
    queued = state.in_order(it for it in others if it.is_queued and not it.is_later)
    return next((it.inherited.request.by for it in reversed(queued) if it.inherited.request), "")


def report_kill(state: ClusterState, command: ReportKill) -> Outcome:
    """Record when the node sent the first signal."""
    run = state.open_runs.get(command.run_id)
    if run is None or run.node != command.node or run.attempt != command.attempt:
        return refuse(
            "conflict",
            "the run is not assigned to this node",
            before="the run is not in this node's hands",
        )
    if run.kill is None or run.kill.signalled_at is not None:
        return Outcome(run)
    kill = msgspec.structs.replace(run.kill, signalled_at=command.signalled_at)
    run = msgspec.structs.replace(run, kill=kill)
    state.put_run(run)
    return Outcome(run)
