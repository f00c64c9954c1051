import pytest
from page_visitor import check_html, visiting
from sample_services import ADMIN

from croncord.domain.model import Container
from croncord.operations.bulk_edit import BulkChanges, BulkEdit, BulkEditBody, BulkTarget
from croncord.operations.jobs import JobFields

FORM = {"name": "report", "schedule": "@manual", "script": ""}
CONTAINER = {"container.image": "tools:1", "container.command": "tool '<a b>'"}
SAVED = Container(image="tools:1", command=("tool", "<a b>"), volumes=("/a:/a", "/b:/b:ro"))


@pytest.fixture
async def visitor(office):
    async with visiting(office) as visitor:
        await visitor.sign_in("operator")
        typed = {"script": "#!/bin/bash\r\n", "container.volumes": "/a:/a\r\n/b:/b:ro"}
        assert (await visitor.post("/jobs/new", FORM | CONTAINER | typed)).status == 303
        yield visitor


def spec(office, name="report"):
    return office.services.replica.state.job_named(name).spec


async def test_pages_show_the_container(visitor):
    for path in ("report", "report/edit", "report/versions/1", "new?from=report"):
        page = await visitor.text(f"/jobs/{path}")
        check_html(page)
        assert all(it in page for it in ("tools:1", "&lt;a b&gt;", "/b:/b:ro")), path


async def test_form_without_container_fields_keeps_the_container(visitor, office):
    assert (await visitor.post("/jobs/report/edit", FORM | {"owner": "ops"})).status == 303
    assert (spec(office).owner, spec(office).container) == ("ops", SAVED)


async def test_errors_appear_at_their_fields(visitor):
    wrong = {"container.image": "-a", "container.command": "a 'b", "container.volumes": "a"}
    page = await (await visitor.post("/jobs/report/edit", FORM | wrong)).text()
    assert "3 errors to fix" in page
    assert all(f'id="f-container-{it}-error"' in page for it in ("image", "command", "volumes"))


async def test_container_is_removed_and_restored(visitor, office):
    emptied = FORM | dict.fromkeys([*CONTAINER, "container.volumes"], "") | {"script": "true"}
    assert "tools:1" in await (await visitor.post("/jobs/report/edit/review", emptied)).text()
    await visitor.post("/jobs/report/edit", emptied)
    assert spec(office).container == Container()
    await office.services.jobs.restore(ADMIN, "report", 1)
    assert spec(office).container == SAVED
    assert "tools:1" not in await visitor.text("/jobs/report/edit?version=2")


async def test_operator_cannot_change_the_image_of_a_job_that_admins_approve(visitor, office):
    await office.services.jobs.patch(ADMIN, "report", {"approver": "admin"})
    response = await visitor.post("/jobs/report/edit", FORM | {"container.image": "tools:2"})
    assert "only an admin can change its container" in await response.text()


async def test_bulk_edit_sets_the_image_only_of_container_jobs(visitor, office):
    await office.job("plain")
    jobs = (BulkTarget(job="report"), BulkTarget(job="plain"))
    body = BulkEditBody(jobs=jobs, changes=BulkChanges(image="tools:2"))
    await office.services.bulk_edit.edit(ADMIN, BulkEdit(body=body))
    assert (spec(office).container.image, spec(office, "plain").container.image) == ("tools:2", "")


async def test_script_check_does_not_assume_the_interpreters_of_the_host(office):
    body = {"name": "a", "container": "tools", "script": "a=(1 2)\n"}
    report = await office.services.jobs.checks.validate(ADMIN, JobFields(body=body))
    assert (report.script.interpreter, report.script.findings) == ("/bin/sh", [])


@pytest.mark.parametrize("script", ["", "#!/bin/bash\r\n", "#!/bin/sh\r\n\r\n"])
async def test_image_without_anything_to_run_is_refused(visitor, office, script):
    typed = {"name": "idle", "script": script, "container.image": "tools:1"}
    assert "ENTRYPOINT" in await (await visitor.post("/jobs/new", FORM | typed)).text()
    assert len(office.services.replica.state.jobs) == 1
