"""A dependency turns off `autonomous` in an adopted job only for a caller who can edit that job."""

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.errors import Conflict, Invalid
from croncord.features.deleted_jobs import operations as deleted
from croncord.features.deleted_jobs.service import DeletedJobService
from croncord.operations.bulk_edit import BulkEdit, BulkEditBody, BulkTarget
from croncord.operations.job_plans import DesiredJobs, PlanRequest
from croncord.service import Caller
from croncord.service.plans.bulk_edit import BulkEditService
from tests.support.backend.cron_host import cron_host
from tests.support.backend.managed_source import SampleSource
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.heavy

OWN = Grant(role="operator", tags=("team-a",), run_as=("nobody",))
EDITOR = Caller("user:eve", "viewer", "", grants=(OWN, Grant()))
OPERATOR = Caller("user:bob", "viewer", "", grants=(Grant(role="operator", run_as=("*",)),))
BACKUP = "app-report"
REPORT = {"name": "mail", "script": "true\n", "tags": ["team-a"], "user": "nobody"}
AFTER = {"after": [{"job": BACKUP}]}
REFUSAL = "'app-report' is autonomous, and .* is not allowed to change that; use wait_for"


@pytest.fixture
async def backend():
    async with cron_host() as host:
        await host.clock.advance(20)
        host.write("0 3 * * * root report\n")
        await host.adopt()
        await host.settle()
        assert host.backend.state.job_named(BACKUP).spec.autonomous
        yield host.backend


async def set_autonomous(backend, value):
    await backend.services.jobs.patch(ADMIN, BACKUP, {"autonomous": value})


async def by_creating(backend, caller):
    return backend.services.jobs.create(caller, REPORT | AFTER)


async def by_editing(backend, caller):
    await backend.services.jobs.create(caller, REPORT)
    return backend.services.jobs.patch(caller, "mail", AFTER)


async def by_job_file(backend, caller):
    request = PlanRequest(body=DesiredJobs(jobs=(REPORT | AFTER,)))
    return backend.services.plans.apply(caller, request)


async def by_old_version(backend, caller):
    jobs = backend.services.jobs
    await jobs.create(ADMIN, REPORT | AFTER)
    await jobs.patch(ADMIN, "mail", {"after": []})
    await set_autonomous(backend, True)
    return jobs.restore(caller, "mail", 1)


async def by_undo(backend, caller):
    await backend.services.jobs.create(ADMIN, REPORT | AFTER)
    await backend.services.jobs.delete(ADMIN, "mail")
    await set_autonomous(backend, True)
    request = deleted.RestoreRequest(body=deleted.RestoreBody(jobs=("mail",)))
    return backend.services.get(DeletedJobService).restore(caller, request)


WAYS = [by_creating, by_editing, by_job_file, by_old_version, by_undo]


@pytest.mark.parametrize("way", WAYS)
async def test_a_viewer_of_the_upstream_job_cannot_turn_off_its_autonomy(backend, way):
    saving = await way(backend, EDITOR)
    before = backend.state.job_named(BACKUP)
    with pytest.raises((Invalid, Conflict), match=REFUSAL):
        await saving
    assert backend.state.job_named(BACKUP) == before


@pytest.mark.parametrize("way", WAYS)
async def test_an_editor_of_the_upstream_job_turns_off_its_autonomy(backend, way):
    await (await way(backend, OPERATOR))
    assert not backend.state.job_named(BACKUP).spec.autonomous


async def test_a_bulk_edit_rejects_the_dependency(backend):
    await backend.services.jobs.create(EDITOR, REPORT)
    body = BulkEditBody(jobs=(BulkTarget(job="mail"),), patch=AFTER)
    [item] = (await backend.services.get(BulkEditService).edit(EDITOR, BulkEdit(body=body))).items
    assert "is not allowed to change that" in item.error
    assert backend.state.job_named(BACKUP).spec.autonomous


async def test_the_tag_is_not_enough_without_the_user_of_the_upstream_job(backend):
    await backend.services.jobs.patch(ADMIN, BACKUP, {"tags": ["team-a"]})
    with pytest.raises(Invalid, match=REFUSAL):
        await backend.services.jobs.create(EDITOR, REPORT | AFTER)


async def test_only_an_admin_changes_an_upstream_job_that_admins_approve(backend):
    await backend.services.jobs.patch(ADMIN, BACKUP, {"approver": "admin"})
    with pytest.raises(Invalid, match=REFUSAL):
        await backend.services.jobs.create(OPERATOR, REPORT | AFTER)


async def test_a_git_source_needs_a_grant_for_the_upstream_job(backend):
    await backend.services.jobs.patch(ADMIN, BACKUP, {"tags": ["team-a"]})
    source = await SampleSource.add(backend, tags=OWN.tags, run_as=OWN.run_as)
    [error] = await source.errors(REPORT | AFTER)
    assert "source:shop is not allowed to change that" in error


async def test_a_viewer_can_wait_for_the_job_and_follow_one_that_is_not_autonomous(backend):
    await backend.services.jobs.create(EDITOR, REPORT | {"wait_for": [{"job": BACKUP}]})
    assert backend.state.job_named(BACKUP).spec.autonomous
    await set_autonomous(backend, False)
    await backend.services.jobs.patch(EDITOR, "mail", AFTER | {"wait_for": []})
    assert [it.name for it in backend.state.jobs_after(BACKUP)] == ["mail"]
