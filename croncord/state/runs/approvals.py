# Replicated state: CONTRIBUTING.md says how to change it.
"""The approval or rejection of a run."""

from collections.abc import Iterable
from typing import Never

import msgspec

from croncord.domain.feature_level import Rule
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import Run
from croncord.state.audit import run_audit
from croncord.state.command import AuditText, Command
from croncord.state.runs.approval_rules import as_approved, is_own_request
from croncord.state.runs.endings import end_run, not_launched
from croncord.state.state import ClusterState, Outcome, refuse


class DecideApproval(Command[Run], frozen=True, kw_only=True, tag="DecideApproval"):
    """Approve or reject a waiting run, together with all runs from the same request."""

    needs_level = 2

    run_id: str
    is_approved: bool
    note: str = ""

    def apply(self, state: ClusterState) -> Outcome[Run]:
        """Approve the run or end it as skipped; the value is the run. Idempotent."""
        run = state.run(self.run_id)
        if run is None or run.approval is None:
            return refuse(
                "conflict",
                "the run is not waiting for approval",
                before="the run waits for no approval",
            )
        was_refused = run.reason is Reason.REFUSED
        if run.approval.by if self.is_approved else was_refused:
            return Outcome(run)
        if not run.awaits_approval:
            how = "approved" if run.approval.by else "refused" if was_refused else str(run.state)
            return refuse(
                "conflict",
                f"the run was already {'rejected' if how == 'refused' else how}",
                before=f"the run was {how} already",
            )
        if self.at >= run.approval.until:
            return refuse(
                "conflict",
                "the approval request has expired; start the run again",
                before="the run has waited too long: start it again",
            )
        is_own = state.has(Rule.APPROVAL_PER_REQUEST) and is_own_request(state, run, self.by)
        if self.is_approved and (is_own or self.by == run.approval.asked_by):
            return _refuse_own(self.by, run.approval.asked_by)
        together = [
            each
            for each in state.runs_of_job(run.job_id)
            if each.awaits_approval
            and (each.flow_id, each.decided_at, each.by) == (run.flow_id, run.decided_at, run.by)
            and (not state.has(Rule.APPROVAL_PER_REQUEST) or _inputs(each) == _inputs(run))
        ]
        rows: list[Run] = []
        for each in state.in_order(together):
            if self.is_approved:
                approval = msgspec.structs.replace(run.approval, by=self.by, at=self.at)
                due_at = max(self.at, each.due_at) if each.is_later else self.at
                state.put_run(
                    as_approved(state, msgspec.structs.replace(each, due_at=due_at), approval)
                )
            else:
                row = not_launched(each, RunState.SKIPPED, Reason.REFUSED, self, self.note)
                rows += end_run(state, row, self)
        ended = (row for row in rows if row.id == run.id)
        return Outcome(next(ended, state.open_runs.get(run.id, run)), rows=tuple(rows))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        action = "run.approve" if self.is_approved else "run.refuse"
        text = run_audit(state, self.run_id, action)
        note = f": {self.note}" if self.note else ""
        return msgspec.structs.replace(text, detail=f"{text.detail}{note}")

    def affected_run_ids(self) -> Iterable[str]:
        return [self.run_id]


def _refuse_own(approver: str, requester: str) -> Outcome[Never]:
    if approver == requester:
        return refuse(
            "forbidden",
            "you cannot approve a run that you started; ask another user",
            before="who started a run cannot approve it: somebody else has to",
        )
    return refuse(
        "forbidden",
        f"you cannot approve this run: {approver} and {requester} count as the same person, "
        "because a token counts as its creator; ask another user",
    )


def _inputs(run: Run) -> tuple[object, ...]:
    return run.environment, run.secrets, run.given, run.group
