"""Permission check and command for releasing a waiting run."""

from croncord.errors import Forbidden
from croncord.features.waiting.operations import RELEASE_RUN
from croncord.operations.runs import RunRef, RunView
from croncord.service import Caller, Services
from croncord.service.implements import implements
from croncord.service.runs.approvals import ApprovalService
from croncord.state.waiting.commands import ReleaseRun


class ReleaseService:
    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._runs = services.runs
        self._approvals = services.get(ApprovalService)

    @implements(RELEASE_RUN)
    async def release(self, caller: Caller, request: RunRef) -> RunView:
        run = self._runs.row(await self._state_client.read(), caller, request.run, "run")
        if not self._approvals.may_release(caller, run.id):
            raise Forbidden(
                f"{run.job!r} requires approval, so only a user who could approve this run can "
                "release it",
                hint="Ask an approver, or request a run with `croncord job run --no-wait-for`.",
            )
        await self._state_client.propose(
            lambda at: ReleaseRun(at=at, by=caller.name, run_id=run.id)
        )
        return self._runs.started(caller, run.id)
