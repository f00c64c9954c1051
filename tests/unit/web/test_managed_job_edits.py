"""The API and the pages refuse to change a managed job without an override reason."""

import re

import pytest

from tests.support.backend.managed_source import SampleSource, job
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html, refused

pytestmark = pytest.mark.heavy

MANAGED = "is managed by source shop, in file jobs/shop.toml"
EDITED = job("a", owner="x")


@pytest.fixture(autouse=True)
async def shop(backend):
    shop = await SampleSource.add(backend)
    await shop.sync(job("a", nice=1))
    await shop.sync(job("a", schedule="0 3 1 1 *"))
    return shop


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PUT", "/a", {"json": EDITED}),
        ("PATCH", "/a", {"json": {"tags": ["x"]}}),
        ("PUT", "/a/script", {"data": b"false"}),
        ("POST", "/a/versions/1/restore", {}),
        ("DELETE", "/a", {}),
        ("POST", ":apply", {"json": {"jobs": [EDITED]}}),
        ("POST", ":apply", {"json": {"delete": ["a"]}}),
    ],
)
async def test_change_needs_a_reason_which_is_audited(api, shop, method, path, body):
    url = f"/api/v1/jobs{path}?override="
    status, problem = await api.problem(method, url + "%20", **body)
    assert (status, MANAGED in problem["detail"]) == (409, True)
    for wrong in ("x" * 201, "%1B"):
        assert await api.wrong_fields(method, url + wrong, **body) == ["override"]
    assert await shop.states() == {"a": "synced"}
    assert (await api.ask(method, url + "incident+7", **body)).ok
    assert await shop.states() == (
        {} if "delete" in f"{method}{body}".lower() else {"a": "drifted"}
    )
    entries = (await api.get("/api/v1/audit?subject=job:a"))["items"]
    assert entries[0]["detail"].endswith("override: incident 7")


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("check", {"save": [EDITED]}),
        ("check", {"delete": ["a"]}),
        ("plan", {"jobs": [EDITED]}),
        ("edit", {"jobs": [{"job": "a"}], "changes": {"owner": "x"}, "dry_run": True}),
        ("edit", {"jobs": [{"job": "a"}], "changes": {"owner": "x"}}),
    ],
)
async def test_reports_name_the_source_unless_overridden(api, path, body):
    for query, is_refused in (("", True), ("?override=fix", False)):
        answer = await api.ask("POST", f"/api/v1/jobs:{path}{query}", json=body)
        assert (answer.status, MANAGED in await answer.text()) == (200, is_refused)


async def test_copy_is_unmanaged_and_prune_spares_managed_jobs(api, shop):
    await api.ask("POST", "/api/v1/jobs", json=await api.get("/api/v1/jobs/a") | {"name": "b"})
    assert "managed_by" not in await api.get("/api/v1/jobs/b")
    assert [it["name"] for it in (await api.get("/api/v1/jobs?source=shop"))["items"]] == ["a"]
    await api.ask("POST", "/api/v1/jobs:apply?override=x", json={"jobs": [job("c")], "prune": True})
    assert await shop.states() == {"a": "synced", "c": None}


async def test_form_keeps_its_input_and_the_page_shows_the_drift(page_client):
    await page_client.sign_in("operator")
    assert 'name="override"' in await page_client.text("/jobs/a/edit")
    assert 'name="override"' not in await page_client.text("/jobs/new?from=a")
    form = {"name": "a", "schedule": "@daily", "script": "echo typed\n"}
    for path, status in (("edit", 409), ("edit/review", 422)):
        page = await refused(await page_client.post(f"/jobs/a/{path}", form), status)
        assert MANAGED in page
        assert "echo typed" in page
    assert "x" * 201 in await refused(
        await page_client.post("/jobs/a/edit", form, override="x" * 201)
    )
    review = await page_client.post("/jobs/a/edit/review", form, override="<fix>")
    assert 'type="hidden" name="override" value="&lt;fix&gt;"' in await review.text()
    assert (await page_client.post("/jobs/a/edit", form, override="<fix>")).status == 303
    page = await page_client.text("/jobs/a?tab=settings")
    check_html(page)
    for text in ("Drifted:", "&lt;fix&gt;", "+ echo typed", "0 3 1 1 *", ">c1<", "jobs/shop.toml"):
        assert text in page
    assert ">drifted<" in await page_client.text("/jobs?q=source:shop")
    assert "No jobs match" in await page_client.text("/jobs?source=other")


@pytest.mark.parametrize(
    ("page", "action"),
    [("/jobs/a/delete", "/jobs/a/delete"), ("/jobs/a/versions/1", "/jobs/a/versions/1/restore")],
)
async def test_dialog_asks_for_a_reason(page_client, page, action):
    await page_client.sign_in("operator")
    assert re.search(r'name="override"[^>]* required', await page_client.text(page))
    assert MANAGED in await refused(await page_client.post(action), 409)
    assert (await page_client.post(action, override="fix")).status == 303


@pytest.mark.parametrize(
    ("action", "form"),
    [
        ("delete", {"confirmed": "1"}),
        ("spread", {"confirmed": "yes"}),
        ("edit", {"step": "apply", "previewed": "a:2", "owner": "x"}),
    ],
)
async def test_bulk_action_asks_for_a_reason(backend, page_client, shop, action, form):
    await page_client.sign_in("operator")
    path, job_id = f"/jobs/bulk/{action}", (await backend.services.jobs.get(ADMIN, "a")).id
    assert 'name="override"' in await (await page_client.post(path, job=job_id)).text()
    assert MANAGED in await (await page_client.post(path, form, job=job_id)).text()
    await page_client.post(path, form, job=job_id, override="fix")
    assert await shop.states() == ({} if action == "delete" else {"a": "drifted"})
