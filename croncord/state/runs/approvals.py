# Replicated state: CONTRIBUTING.md says how to change it.
"""The approval or rejection of a run."""

from collections.abc import Iterable
from typing import Never

import msgspec

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Approval, Run
from croncord.state.audit import run_audit
from croncord.state.command import AuditText, Command
from croncord.state.runs.approval_rules import as_approved, is_own_request
from croncord.state.runs.endings import end_run, not_launched
from croncord.state.state import ClusterState, Outcome, refuse


class DecideApproval(Command[Run], frozen=True, kw_only=True, tag="DecideApproval"):
    """Approve or reject a waiting run, together with all runs from the same request."""

    run_id: str
    is_approved: bool
    note: str = ""

    def apply(self, state: ClusterState) -> Outcome[Run]:
        """Approve the run or end it as skipped; the value is the run. Idempotent."""
        run = state.run(self.run_id)
        if run is None or run.approval is None:
            return refuse("conflict", "the run is not waiting for approval")
        is_repeated = bool(run.approval.by) if self.is_approved else run.reason is Reason.REFUSED
        if is_repeated:
            return Outcome(run)
        if refusal := self._check(state, run, run.approval):
            return refusal
        runs = state.in_order(_runs_of_request(state, run))
        if self.is_approved:
            self._approve(state, runs, run.approval)
            return Outcome(state.open_runs.get(run.id, run))
        rows = self._reject(state, runs)
        ended = (row for row in rows if row.id == run.id)
        return Outcome(next(ended, state.open_runs.get(run.id, run)), rows=tuple(rows))

    def _check(self, state: ClusterState, run: Run, approval: Approval) -> Outcome[Never] | None:
        """Reject a decision that comes too late, and an approval by the run's own requester."""
        if not run.awaits_approval:
            return _refuse_decided(run, approval)
        if self.at >= approval.until:
            return refuse("conflict", "the approval request has expired; start the run again")
        is_own = is_own_request(state, run, self.by)
        if self.is_approved and (is_own or self.by == approval.asked_by):
            return _refuse_own(self.by, approval.asked_by)
        return None

    def _approve(self, state: ClusterState, runs: Iterable[Run], asked: Approval) -> None:
        """Make the runs due now. One that was delayed until 22:00 still waits for that time."""
        approval = msgspec.structs.replace(asked, by=self.by, at=self.at)
        for run in runs:
            due_at = max(self.at, run.due_at) if run.is_later else self.at
            state.put_run(as_approved(state, msgspec.structs.replace(run, due_at=due_at), approval))

    def _reject(self, state: ClusterState, runs: Iterable[Run]) -> list[Run]:
        rows: list[Run] = []
        for run in runs:
            row = not_launched(run, RunState.SKIPPED, Reason.REFUSED, self, self.note)
            rows += end_run(state, row, self)
        return rows

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        action = "run.approve" if self.is_approved else "run.refuse"
        text = run_audit(state, self.run_id, action)
        note = f": {self.note}" if self.note else ""
        return msgspec.structs.replace(text, detail=f"{text.detail}{note}")

    def affected_run_ids(self) -> Iterable[str]:
        return [self.run_id]


def _runs_of_request(state: ClusterState, run: Run) -> list[Run]:
    """Return the waiting runs that one decision covers, such as those of a job on all its nodes."""
    request = (run.flow_id, run.decided_at, run.by)
    runs = [
        it
        for it in state.runs_of_job(run.job_id)
        if it.awaits_approval and (it.flow_id, it.decided_at, it.by) == request
    ]
    return [it for it in runs if _inputs(it) == _inputs(run)]


def _refuse_decided(run: Run, approval: Approval) -> Outcome[Never]:
    if approval.by:
        word = "approved"
    elif run.reason is Reason.REFUSED:
        word = "rejected"
    else:
        word = str(run.state)
    return refuse("conflict", f"the run was already {word}")


def _refuse_own(approver: str, requester: str) -> Outcome[Never]:
    if approver == requester:
        return refuse("forbidden", "you cannot approve a run that you started; ask another user")
    return refuse(
        "forbidden",
        f"you cannot approve this run: {approver} and {requester} count as the same person, "
        "because a token counts as its creator; ask another user",
    )


def _inputs(run: Run) -> tuple[object, ...]:
    return run.environment, run.secrets, run.given, run.group
