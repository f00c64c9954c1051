"""The job form and the job's pages show the warnings that validation finds."""

import re
from urllib.parse import unquote

import pytest

from croncord.domain.auth.credentials import Grant
from tests.support.backend.services import PASSWORD

TYPO = "Upstream job &#39;etl-strat&#39; does not exist yet."
FORM = {"name": "load", "script": "true", "schedule": "@manual", "after": "etl-strat"}


@pytest.fixture
async def admin(page_client):
    await page_client.sign_in()
    return page_client


def value_of_preset(page):
    return re.search(r'name="preset" value="([^"]*)"', page)[1]


async def test_a_mistyped_upstream_job_is_shown_until_it_exists(admin):
    assert TYPO in await admin.text("/jobs/preview?schedule=@manual&after=etl-strat")
    assert (await admin.post("/jobs/new", FORM)).headers["Location"] == "/jobs/load"
    pages = ("/jobs/load", "/jobs/load/why", "/jobs/load/edit")
    assert all([TYPO in await admin.text(page) for page in pages])
    await admin.backend.job("etl-strat")
    assert not any([TYPO in await admin.text(page) for page in pages])


async def test_save_and_run_points_to_the_warnings(admin):
    answer = await admin.post("/jobs/new", FORM, then="run")
    assert "page shows 1 warning" in unquote(answer.headers["Set-Cookie"])


@pytest.mark.parametrize("schedule", ["@manual", "0 * * * *"])
async def test_a_job_with_dependencies_keeps_the_default_schedule_only_on_purpose(admin, schedule):
    preset = value_of_preset(await admin.text("/jobs/new"))
    answer = await admin.post("/jobs/new", FORM | {"schedule": preset, "preset": preset})
    page = await answer.text()
    assert (answer.status, dict(admin.backend.replica.state.jobs)) == (422, {})
    assert ">@manual</textarea>" in page
    await admin.post("/jobs/new", FORM | {"schedule": schedule, "preset": value_of_preset(page)})
    assert admin.backend.replica.state.job_named("load").spec.schedule == (schedule,)


async def test_the_form_renames_a_job_that_has_dependents(admin):
    await admin.backend.job("extract")
    await admin.backend.job("load", after=[{"job": "extract"}])
    form = {"name": "fetch", "script": "true", "schedule": "@manual", "version": "1"}
    assert (await admin.post("/jobs/extract/edit/review", form)).status == 200
    assert (await admin.post("/jobs/extract/edit", form)).headers["Location"] == "/jobs/fetch"
    assert "After fetch succeeds" in await admin.text("/jobs/load")


async def test_a_job_with_a_hidden_upstream_job_is_not_described_as_manual(page_client):
    await page_client.backend.job("theirs", tags=["b"])
    await page_client.backend.job("ours", tags=["a"], after=[{"job": "theirs"}])
    await page_client.backend.add_user("tina", "viewer", grants=(Grant(tags=("a",)),))
    await page_client.post("/login", name="tina", password=PASSWORD)
    for path in ("/jobs", "/jobs/ours"):
        page = await page_client.text(path)
        assert "After a job that you cannot access" in page
        assert "theirs" not in page


async def test_the_form_preview_names_the_setting_that_nodes_lack(admin):
    preview = await admin.text("/jobs/preview?schedule=@manual&container.image=busybox")
    assert "missing the setting container_runtime" in preview
