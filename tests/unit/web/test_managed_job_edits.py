"""The API and the pages refuse to change a managed job without an override reason."""

import re

import pytest
from managed_source import SampleSource, job
from page_visitor import check_html, refused
from sample_services import ADMIN

MANAGED = "is managed by source shop, in file jobs/shop.toml"
EDITED = job("a", owner="x")


@pytest.fixture(autouse=True)
async def shop(office):
    shop = await SampleSource.add(office)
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
async def test_change_needs_a_reason_which_is_audited(door, shop, method, path, body):
    url = f"/api/v1/jobs{path}?override="
    status, problem = await door.problem(method, url + "%20", **body)
    assert (status, MANAGED in problem["detail"]) == (409, True)
    for wrong in ("x" * 201, "%1B"):
        assert await door.wrong_fields(method, url + wrong, **body) == ["override"]
    assert await shop.states() == {"a": "synced"}
    assert (await door.ask(method, url + "incident+7", **body)).ok
    assert await shop.states() == (
        {} if "delete" in f"{method}{body}".lower() else {"a": "drifted"}
    )
    entries = (await door.get("/api/v1/audit?subject=job:a"))["items"]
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
async def test_reports_name_the_source_unless_overridden(door, path, body):
    for query, is_refused in (("", True), ("?override=fix", False)):
        answer = await door.ask("POST", f"/api/v1/jobs:{path}{query}", json=body)
        assert (answer.status, MANAGED in await answer.text()) == (200, is_refused)


async def test_copy_is_unmanaged_and_prune_spares_managed_jobs(door, shop):
    await door.ask("POST", "/api/v1/jobs", json=await door.get("/api/v1/jobs/a") | {"name": "b"})
    assert "managed_by" not in await door.get("/api/v1/jobs/b")
    assert [it["name"] for it in (await door.get("/api/v1/jobs?source=shop"))["items"]] == ["a"]
    await door.ask(
        "POST", "/api/v1/jobs:apply?override=x", json={"jobs": [job("c")], "prune": True}
    )
    assert await shop.states() == {"a": "synced", "c": None}


async def test_form_keeps_its_input_and_the_page_shows_the_drift(visitor):
    await visitor.sign_in("operator")
    assert 'name="override"' in await visitor.text("/jobs/a/edit")
    assert 'name="override"' not in await visitor.text("/jobs/new?from=a")
    form = {"name": "a", "schedule": "@daily", "script": "echo typed\n"}
    for path, status in (("edit", 409), ("edit/review", 422)):
        page = await refused(await visitor.post(f"/jobs/a/{path}", form), status)
        assert MANAGED in page
        assert "echo typed" in page
    assert "x" * 201 in await refused(await visitor.post("/jobs/a/edit", form, override="x" * 201))
    review = await visitor.post("/jobs/a/edit/review", form, override="<fix>")
    assert 'type="hidden" name="override" value="&lt;fix&gt;"' in await review.text()
    assert (await visitor.post("/jobs/a/edit", form, override="<fix>")).status == 303
    page = await visitor.text("/jobs/a")
    check_html(page)
    for text in ("Drifted:", "&lt;fix&gt;", "+ echo typed", "0 3 1 1 *", ">c1<", "jobs/shop.toml"):
        assert text in page
    assert ">drifted<" in await visitor.text("/jobs?q=source:shop")
    assert "No jobs match" in await visitor.text("/jobs?source=other")


@pytest.mark.parametrize(
    ("page", "action"), [("/jobs/a", "delete"), ("/jobs/a/versions/1", "restore")]
)
async def test_dialog_asks_for_a_reason(visitor, page, action):
    await visitor.sign_in("operator")
    assert re.search(r'name="override"[^>]* required', await visitor.text(page))
    assert MANAGED in await refused(await visitor.post(f"{page}/{action}"), 409)
    assert (await visitor.post(f"{page}/{action}", override="fix")).status == 303


@pytest.mark.parametrize(
    ("action", "form"),
    [
        ("delete", {"confirmed": "1"}),
        ("spread", {"confirmed": "yes"}),
        ("edit", {"step": "apply", "previewed": "a:2", "owner": "x"}),
    ],
)
async def test_bulk_action_asks_for_a_reason(office, visitor, shop, action, form):
    await visitor.sign_in("operator")
    path, job_id = f"/jobs/bulk/{action}", (await office.services.jobs.get(ADMIN, "a")).id
    assert 'name="override"' in await (await visitor.post(path, job=job_id)).text()
    assert MANAGED in await (await visitor.post(path, form, job=job_id)).text()
    await visitor.post(path, form, job=job_id, override="fix")
    assert await shop.states() == ({} if action == "delete" else {"a": "drifted"})
