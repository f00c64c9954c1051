"""Who may approve a run that somebody else started."""

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.errors import Conflict, Forbidden, NotFound
from croncord.operations.runs import RefuseBody, RunRef, RunRejection
from croncord.protocol.ports import AuditFilter
from croncord.service.auth.rbac import Caller
from croncord.service.runs.approvals import ApprovalService
from tests.support.backend.services import ADMIN, OPERATOR, VIEWER

EVE = Caller("user:eve", "operator", "")
TEAM = Caller("user:tim", "viewer", "", grants=(Grant(role="operator", tags=("team",)),))
PROGRAM = Caller("token:ci", "operator", "", scopes=("read",))


@pytest.mark.parametrize(
    ("approver", "caller", "refused"),
    [
        ("operator", EVE, None),
        ("operator", ADMIN, None),
        ("operator", OPERATOR, Forbidden),
        ("operator", VIEWER, Forbidden),
        ("operator", PROGRAM, Forbidden),
        ("operator", TEAM, NotFound),
        ("admin", EVE, Forbidden),
        ("admin", ADMIN, None),
        ("none", ADMIN, Conflict),
    ],
)
async def test_it_takes_another_one_with_the_role(backend, approver, caller, refused):
    await backend.job(approver=approver)
    approvals = backend.services.get(ApprovalService)
    run = await backend.services.jobs.run(OPERATOR, "backup")
    assert approvals.may_approve(caller, run.id) == (refused is None)
    if refused:
        with pytest.raises(refused):
            await approvals.approve(caller, RunRef(run=run.id))
    else:
        assert [each.id for each in approvals.waiting(caller)] == [run.id]
        assert (await approvals.approve(caller, RunRef(run=run.id))).approval.by == caller.name
        assert not approvals.waiting(caller)


async def test_a_run_says_whom_it_waits_for_and_a_repeated_one_waits_again(backend):
    await backend.job(approver="admin")
    run = await backend.services.jobs.run(OPERATOR, "backup")
    told = await backend.services.runs.get(OPERATOR, run.id)
    assert "is waiting for an admin of the job other than user:bob, until" in told.waits_for
    refused = await backend.services.get(ApprovalService).reject(
        ADMIN, RunRejection(run=run.id, body=RefuseBody(note="not today"))
    )
    assert (refused.state, refused.reason, refused.detail) == (
        "skipped",
        "refused",
        "not today",
    )
    again = await backend.services.reruns.rerun(ADMIN, run.id)
    assert again.approval.asked_by == ADMIN.name
    entries = (await backend.audit_service.page(ADMIN, AuditFilter())).items
    assert [entry.action for entry in entries][:2] == ["job.run", "run.refuse"]
