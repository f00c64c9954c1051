"""Approval and rejection of runs that require a second user's approval."""

from croncord.domain.auth.credentials import Scope
from croncord.domain.runs.record import Run
from croncord.errors import Conflict, Forbidden
from croncord.operations.runs import APPROVE_RUN, REJECT_RUN, RunRef, RunRejection, RunView
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redact_run
from croncord.service.auth.visibility import sees_job_id
from croncord.service.implements import implements
from croncord.service.runs.views import run_view
from croncord.state.runs.approval_rules import is_own_request
from croncord.state.runs.approvals import DecideApproval


class ApprovalService:
    """Lists, approves and rejects runs that await approval."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._runs = services.runs
        self._run_history = services.run_history

    def waiting(self, caller: Caller) -> list[RunView]:
        """Return the runs that await approval, oldest first. Reads the local state."""
        state = self._state_client.state
        found = [
            run
            for run in state.open_runs.values()
            if run.awaits_approval and sees_job_id(state, caller, run.job_id)
        ]
        return [
            run_view(redact_run(state, self._run_history, caller, run))
            for run in sorted(found, key=lambda run: run.id)
        ]

    def may_approve(self, caller: Caller, run_id: str) -> bool:
        """Whether the run awaits approval and the caller can approve it."""
        run = self._state_client.state.open_runs.get(run_id)
        if run is None or run.approval is None or not run.awaits_approval:
            return False
        return self._is_approver(caller, run)

    def may_release(self, caller: Caller, run_id: str) -> bool:
        """Whether the job's `approver` lets the caller end a run's wait.

        A release needs no approval, but only a user who could approve the run can release it.
        """
        state = self._state_client.state
        run = state.run(run_id)
        job = state.jobs.get(run.job_id) if run else None
        if run is None or job is None:
            return True  # the command reports that it is not waiting
        return (job.spec.approver == "none" and not run.approval) or self._is_approver(caller, run)

    def _is_approver(self, caller: Caller, run: Run) -> bool:
        return (
            caller.may_job("approve", self._tags(run))
            and (caller.has_admin_role or not self._needs_admin(run))
            and not is_own_request(self._state_client.state, run, caller.name)
        )

    @implements(APPROVE_RUN)
    async def approve(self, caller: Caller, request: RunRef) -> RunView:
        """Approve a run that another user requested. Idempotent."""
        return await self._decide(caller, request.run, is_approved=True)

    @implements(REJECT_RUN)
    async def reject(self, caller: Caller, request: RunRejection) -> RunView:
        return await self._decide(caller, request.run, is_approved=False, note=request.body.note)

    async def _decide(
        self, caller: Caller, run_id: str, *, is_approved: bool, note: str = ""
    ) -> RunView:
        # The scope `run` can cancel a run, so it can also reject one.
        act: Scope = "approve" if is_approved or not caller.may_some_job("run") else "run"
        run = self._runs.row(await self._state_client.read(), caller, run_id, act)
        if run.approval is None:
            raise Conflict(
                "this run does not require approval",
                hint="Runs require approval only if the job sets `approver`.",
            )
        caller.require_job(act, self._tags(run))
        if self._needs_admin(run) and not caller.has_admin_role:
            raise Forbidden(
                f"only an admin can approve or reject this run; {caller.name} is not an admin",
                hint="Ask an admin. To withdraw the request, cancel the run.",
            )
        decided: Run = await self._state_client.propose(
            lambda at: DecideApproval(
                at=at, by=caller.name, run_id=run.id, is_approved=is_approved, note=note
            )
        )
        return self._runs.started(caller, decided)

    def _tags(self, run: Run) -> tuple[str, ...]:
        job = self._state_client.state.jobs.get(run.job_id)
        return job.spec.tags if job else ()

    def _needs_admin(self, run: Run) -> bool:
        """Whether the job required an admin's approval at the time of the request, or does now."""
        job = self._state_client.state.jobs.get(run.job_id)
        return "admin" in (run.approval and run.approval.role, job and job.spec.approver)
