# Replicated state: CONTRIBUTING.md says how to change it.
"""Cancels a queued run or kills a running one."""

from collections.abc import Iterable

import msgspec

from croncord.domain.model import Instant, Job
from croncord.domain.runs.lifecycle import KnownReason, Reason, RunState
from croncord.domain.runs.record import Kill, Run
from croncord.state.audit import run_audit
from croncord.state.command import AuditText, Command
from croncord.state.runs.approval_rules import as_requested
from croncord.state.runs.endings import end_run, not_launched
from croncord.state.runs.reconnecting import may_still_run
from croncord.state.state import ClusterState, Outcome, refuse


class RequestKill(Command[Run], frozen=True, kw_only=True, tag="RequestKill"):
    """Request that a run be killed. A queued run ends immediately. Idempotent."""

    run_id: str
    grace_seconds: int | None = None
    reason: KnownReason = Reason.REQUESTED

    def apply(self, state: ClusterState) -> Outcome[Run]:
        """Cancel a queued run, or record the kill request on a running one. Idempotent.

        A lost run's script may still be running on an unreachable node. It is killed when the node
        reconnects.
        """
        run = state.open_runs.get(self.run_id) or may_still_run(state, self.run_id)
        if run is None:
            return refuse("conflict", "the run has already finished")
        if run.is_unreported:
            return refuse("unreported", f"{run.delegated_to} has not reported the run")
        if run.kill is not None:
            return Outcome(run)
        return self._kill(state, run)

    def _kill(self, state: ClusterState, run: Run) -> Outcome[Run]:
        if run.awaits_approval:
            detail = "the run was canceled before it was approved"
            row = not_launched(run, RunState.SKIPPED, Reason.REFUSED, self, detail)
            return Outcome(row, rows=tuple(end_run(state, row, self)))
        if run.inherited.request is None and (by := _caused_by(state, run, self)):
            run = as_requested(state, run, by)  # the kill can start failure handlers
        job = state.job_version(run.job_id, run.job_version)
        grace_seconds = self.grace_seconds
        if grace_seconds is None:
            grace_seconds = job.spec.kill_grace_seconds if job else 10
        kill = Kill(
            requested_at=self.at, by=self.by, grace_seconds=grace_seconds, reason=self.reason
        )
        if run.state is RunState.PENDING:
            kill = msgspec.structs.replace(kill, confirmed_at=self.at)
            row = msgspec.structs.replace(
                run,
                state=RunState.KILLED,
                reason=self.reason,
                finished_at=self.at,
                ended_by=self.by,
                kill=kill,
            )
            return Outcome(row, rows=tuple(end_run(state, row, self)))
        run = msgspec.structs.replace(run, kill=kill)
        if not run.is_open:
            state.close_run(run)
            return Outcome(run, rows=(run,))
        state.put_run(run)
        return Outcome(run)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return run_audit(state, self.run_id, "run.kill")

    def affected_run_ids(self) -> Iterable[str]:
        return [self.run_id]


def _caused_by(state: ClusterState, run: Run, command: RequestKill) -> str:
    """Return the user or token behind a kill, also through a run that replaces this one."""
    if command.by.startswith(("user:", "token:")):
        return command.by
    others = state.runs_of_job(run.job_id) if command.reason is Reason.REPLACED else []
    queued = state.in_order(it for it in others if it.is_queued and not it.is_later)
    return next((it.inherited.request.by for it in reversed(queued) if it.inherited.request), "")


def kill_runs_of_deleted(state: ClusterState, job: Job, command: Command) -> list[Run]:
    """Request a kill wherever a script of the job may be running. Return the changed lost runs."""
    kill = Kill(
        requested_at=command.at,
        by=command.by,
        grace_seconds=job.spec.kill_grace_seconds,
        reason=Reason.DELETED,
    )
    for run in state.runs_of_job(job.id):
        if run.kill is None and not run.is_unreported:
            state.put_run(msgspec.structs.replace(run, kill=kill))
    for owner in [*state.delegations.of_job(job.id).values()]:
        state.delegations.put(msgspec.structs.replace(owner, kill=kill))
    rows = []
    for run in [it for it in state.lost.values() if it.job_id == job.id and it.kill is None]:
        if may_still_run(state, run.id) is not None:
            rows.append(msgspec.structs.replace(run, kill=kill))
            state.close_run(rows[-1])
    return rows


class ReportKill(Command[Run], frozen=True, kw_only=True, tag="ReportKill"):
    """Report that the node has sent the first signal."""

    is_audited = False

    node: str
    run_id: str
    attempt: int
    signalled_at: Instant

    def apply(self, state: ClusterState) -> Outcome[Run]:
        """Record when the node sent the first signal."""
        run = state.open_runs.get(self.run_id)
        if run is None or run.node != self.node or run.attempt != self.attempt:
            return refuse("conflict", "the run is not assigned to this node")
        if run.kill is None or run.kill.signalled_at is not None:
            return Outcome(run)
        kill = msgspec.structs.replace(run.kill, signalled_at=self.signalled_at)
        run = msgspec.structs.replace(run, kill=kill)
        state.put_run(run)
        return Outcome(run)

    def affected_run_ids(self) -> Iterable[str]:
        return [self.run_id]
