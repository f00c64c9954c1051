"""The variables that a limited editor gave a run do not follow its job to another Unix user."""

from datetime import timedelta

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.domain.runs.lifecycle import Reason
from croncord.errors import Conflict
from croncord.service import Caller
from croncord.state.runs.delayed import BeginLaterRuns
from croncord.state.tables.job_versions import VERSIONS_KEPT
from tests.support.backend.services import ADMIN

GRANTS = (Grant(role="operator", tags=("team-a",), run_as=("nobody",)),)
EDITOR = Caller("user:eve", "viewer", "", grants=GRANTS)
HOOK = {"BASH_ENV": "/srv/hook"}


@pytest.fixture
async def jobs(backend):
    await backend.add_user("ada", "admin")
    await backend.add_user("eve", "viewer", grants=GRANTS)
    await backend.job(tags=["team-a"], user="nobody", overlap="allow")
    return backend.services.jobs


def record(backend, run):
    return backend.replica.state.run(run.id)


async def failed_run(backend, caller):
    run = await backend.services.jobs.run(caller, "backup", environment=HOOK)
    await backend.launch(run.id)
    await backend.finish(run.id, "failed")
    return run


async def test_a_delayed_run_is_skipped_although_the_editor_once_defined_its_variable(
    backend, jobs
):
    await jobs.patch(EDITOR, "backup", {"environment": HOOK})
    at = backend.clock.now() + timedelta(hours=1)
    run = await jobs.run(EDITOR, "backup", environment=HOOK, at=at.isoformat())
    await jobs.patch(EDITOR, "backup", {"environment": {"BASH_ENV": None}})
    await jobs.patch(ADMIN, "backup", {"user": "root"})
    await backend.do(BeginLaterRuns(at=at, term=backend.replica.state.term, run_ids=(run.id,)))
    assert record(backend, run).reason is Reason.PERMISSION_REVOKED


@pytest.mark.parametrize("later_versions", [0, VERSIONS_KEPT])
async def test_an_admin_does_not_repeat_an_editors_variables_as_another_user(
    backend, jobs, later_versions
):
    run, reruns = await failed_run(backend, EDITOR), backend.services.reruns
    for number in range(later_versions):
        await jobs.patch(EDITOR, "backup", {"description": str(number)})
    await jobs.patch(ADMIN, "backup", {"user": "root"})
    for repeat in (reruns.rerun, reruns.resume):
        with pytest.raises(Conflict, match="variable BASH_ENV from user:eve"):
            await repeat(ADMIN, run.id)
    await reruns.resume(ADMIN, run.id, environment=HOOK)


@pytest.mark.parametrize(("requester", "user"), [(EDITOR, "nobody"), (ADMIN, "root")])
async def test_other_runs_are_repeated_with_their_variables(backend, jobs, requester, user):
    run = await failed_run(backend, requester)
    await jobs.patch(ADMIN, "backup", {"user": user, "script": "date\n"})
    assert (await backend.services.reruns.rerun(ADMIN, run.id)).environment == HOOK
