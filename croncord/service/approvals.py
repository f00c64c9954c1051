"""Runs that wait for a second person: who may approve or refuse them, and doing so."""

from croncord.domain.credentials import Scope
from croncord.domain.run import Run
from croncord.errors import Conflict
from croncord.service.caller import Caller
from croncord.service.lookup import sees_job_id
from croncord.service.runs import RunService
from croncord.service.state_client import StateClient
from croncord.service.views import Json, Rows, run_json
from croncord.state.commands import DecideApproval


class ApprovalService:
    """What people do with runs that wait for approval."""

    def __init__(self, state_client: StateClient, runs: RunService) -> None:
        self._state_client = state_client
        self._runs = runs

    def waiting(self, caller: Caller) -> Rows:
        """Return the runs that wait for approval, the oldest first, by this node's own copy."""
        state = self._state_client.state
        found = [
            run
            for run in state.open_runs.values()
            if run.awaits_approval and sees_job_id(state, caller, run.job_id)
        ]
        return [run_json(run) for run in sorted(found, key=lambda run: run.id)]

    def may_approve(self, caller: Caller, run_id: str) -> bool:
        """Whether the run waits for approval, and the caller's would do."""
        run = self._state_client.state.open_runs.get(run_id)
        if run is None or run.approval is None or not run.awaits_approval:
            return False
        return caller.name != run.approval.asked_by and caller.may_job(_act(run), self._tags(run))

    async def approve(self, caller: Caller, run_id: str) -> Json:
        """Let a run start that somebody else asked for. Twice is once."""
        return await self._decide(caller, run_id, is_approved=True)

    async def refuse(self, caller: Caller, run_id: str, note: str = "") -> Json:
        """End a run that waits for approval; `note` says why."""
        return await self._decide(caller, run_id, is_approved=False, note=note)

    async def _decide(
        self, caller: Caller, run_id: str, *, is_approved: bool, note: str = ""
    ) -> Json:
        run = self._runs.row(await self._state_client.read(), caller, run_id, "run")
        if run.approval is None:
            raise Conflict(
                "this run does not require approval",
                hint="Runs require approval only if the job sets `approver`.",
            )
        caller.require_job(_act(run), self._tags(run))
        decided: Run = await self._state_client.propose(
            lambda at: DecideApproval(
                at=at, by=caller.name, run_id=run.id, is_approved=is_approved, note=note
            )
        )
        return run_json(decided)

    def _tags(self, run: Run) -> tuple[str, ...]:
        job = self._state_client.state.jobs.get(run.job_id)
        return job.spec.tags if job else ()


def _act(run: Run) -> Scope:
    """Return what somebody must be allowed to do to the job whose word is to count."""
    return "admin" if run.approval is not None and run.approval.role == "admin" else "run"
