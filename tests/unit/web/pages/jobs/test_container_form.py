import pytest

from croncord.domain.model import Container
from croncord.operations.bulk_edit import BulkChanges, BulkEdit, BulkEditBody, BulkTarget
from croncord.operations.jobs import JobFields
from croncord.service.plans.bulk_edit import BulkEditService
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html, open_pages

pytestmark = pytest.mark.heavy

FORM = {"name": "report", "schedule": "@manual", "script": ""}
CONTAINER = {"container.image": "tools:1", "container.command": "tool '<a b>'"}
SAVED = Container(image="tools:1", command=("tool", "<a b>"), volumes=("/a:/a", "/b:/b:ro"))


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("operator")
        typed = {"script": "", "container.volumes": "/a:/a\r\n/b:/b:ro"}
        assert (await page_client.post("/jobs/new", FORM | CONTAINER | typed)).status == 303
        yield page_client


def spec(backend, name="report"):
    return backend.services.replica.state.job_named(name).spec


async def test_pages_show_the_container(page_client):
    for path in ("report", "report/edit", "report/versions/1", "new?from=report"):
        page = await page_client.text(f"/jobs/{path}")
        check_html(page)
        assert all(it in page for it in ("tools:1", "&lt;a b&gt;", "/b:/b:ro")), path


async def test_form_without_container_fields_keeps_the_container(page_client, backend):
    assert (await page_client.post("/jobs/report/edit", FORM | {"owner": "ops"})).status == 303
    assert (spec(backend).owner, spec(backend).container) == ("ops", SAVED)


async def test_errors_appear_at_their_fields(page_client):
    wrong = {"container.image": "-a", "container.command": "a 'b", "container.volumes": "a"}
    page = await (await page_client.post("/jobs/report/edit", FORM | wrong)).text()
    assert "3 errors to fix" in page
    assert all(f'id="f-container-{it}-error"' in page for it in ("image", "command", "volumes"))


async def test_container_is_removed_and_restored(page_client, backend):
    emptied = FORM | dict.fromkeys([*CONTAINER, "container.volumes"], "") | {"script": "true"}
    assert "tools:1" in await (await page_client.post("/jobs/report/edit/review", emptied)).text()
    await page_client.post("/jobs/report/edit", emptied)
    assert spec(backend).container == Container()
    await backend.services.jobs.restore(ADMIN, "report", 1)
    assert spec(backend).container == SAVED
    assert "tools:1" not in await page_client.text("/jobs/report/edit?version=2")


async def test_operator_cannot_change_the_image_of_a_job_that_admins_approve(page_client, backend):
    await backend.services.jobs.patch(ADMIN, "report", {"approver": "admin"})
    response = await page_client.post("/jobs/report/edit", FORM | {"container.image": "tools:2"})
    assert "only an admin can change its container" in await response.text()


async def test_bulk_edit_sets_the_image_only_of_container_jobs(page_client, backend):
    await backend.job("plain")
    jobs = (BulkTarget(job="report"), BulkTarget(job="plain"))
    body = BulkEditBody(jobs=jobs, changes=BulkChanges(image="tools:2"))
    await backend.services.get(BulkEditService).edit(ADMIN, BulkEdit(body=body))
    assert (spec(backend).container.image, spec(backend, "plain").container.image) == (
        "tools:2",
        "",
    )


async def test_script_check_does_not_assume_the_interpreters_of_the_host(backend):
    body = {"name": "a", "container": "tools", "script": "a=(1 2)\n"}
    report = await backend.services.jobs.checks.validate(ADMIN, JobFields(body=body))
    assert (report.script.interpreter, report.script.findings) == ("/bin/sh", [])


@pytest.mark.parametrize("script", ["", " \r\n"])
async def test_image_without_a_script_runs_alone(page_client, backend, script):
    typed = {"name": "own", "script": script, "container.image": "a", "container.args": "'<a b>'"}
    typed |= {"container.user": "app", "container.network_name": "db", "container.shm_size": "1G"}
    assert (await page_client.post("/jobs/new", FORM | typed)).status == 303
    assert spec(backend, "own").runs_image_alone
    for path in ("own", "own/versions/1"):
        page = await page_client.text(f"/jobs/{path}")
        assert all(it in page for it in ("ENTRYPOINT with the arguments", "&lt;a b&gt;", "1 GiB"))


async def test_script_without_commands_is_refused(page_client, backend):
    typed = {"name": "idle", "script": "#!/bin/sh\r\n\r\n", "container.image": "tools:1"}
    assert "ENTRYPOINT" in await (await page_client.post("/jobs/new", FORM | typed)).text()
    assert len(backend.services.replica.state.jobs) == 1
