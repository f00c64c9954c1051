"""The Sources pages without a browser."""

import json

import pytest

from tests.support.backend.git_source import GitSource
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html, open_pages

pytestmark = pytest.mark.heavy

FIELDS = {"source": "shop", "branch": "main", "every_seconds": "5m", "prune_limit": "3"}


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await page_client.sign_in("admin")
        yield page_client


@pytest.fixture
async def shop(backend):
    source = await GitSource(backend).create(prune=True, prune_limit=0, manual=True)
    await source.sync()
    return source


@pytest.mark.parametrize(
    ("fields", "status", "message"),
    [
        ({}, 409, "shop already exists"),
        ({"source": "new"}, 422, "must not contain a password"),
        ({"source": "new", "every_seconds": "often"}, 422, "must be a duration"),
        ({"source": "new", "prune_limit": "-1"}, 422, "limit: must be"),
    ],
)
async def test_rejected_form_does_not_return_credentials(
    page_client, shop, fields, status, message
):
    secrets = {
        "repository": "https://a:hunter2@127.0.0.1/x",
        "password": "hunter2",
        "ssh_key": "hunter2",
    }
    response = await page_client.post("/new-source", FIELDS | secrets | fields)
    page = await response.text()
    assert (response.status, message in page, "hunter2" in page) == (status, True, False)
    assert (await shop.show()).state == "synced"


@pytest.mark.full
async def test_confirmation_applies_only_the_commit_that_was_shown(page_client, shop, backend):
    shown = shop.push(report=None, other="")
    await shop.poll()
    page = await page_client.text("/sources/shop")
    assert f'name="expect_commit" value="{shown}"' in page
    assert page.index("- delete report") < page.index("+ create other")
    assert page.partition("<dialog")[0].count("is held because") == 1
    newer = shop.push(third="")
    for commit, status in (("x" * 100, 422), (shown, 409), (newer, 303)):
        assert backend.replica.state.job_named("report")
        fields = {"allow_deletes": "yes", "expect_commit": commit}
        assert (await page_client.post("/sources/shop/sync", fields)).status == status
    assert not backend.replica.state.job_named("report")


@pytest.mark.full
async def test_page_stays_small_with_1000_jobs(page_client, shop):
    def push(script, invalid=0):
        jobs = [
            {"name": f"{n:060}", "script": script, "secrets": ["GONE"] if n < invalid else []}
            for n in range(1000)
        ]
        shop.repository.commit({"jobs/all.json": json.dumps({"jobs": jobs}, indent=1)})

    push("true")
    await shop.sync()
    push("echo '<blink>'\n" * 20, invalid=500)
    await shop.poll()
    page = await page_client.text("/sources/shop")
    check_html(page)
    assert len(page.encode()) < 150_000
    for text in ("jobs/all.json:6", "more errors", "more changes", "&lt;blink&gt;"):
        assert text in page


async def test_job_deleted_with_an_override_is_listed_without_a_link(page_client, shop, backend):
    await backend.services.jobs.delete(ADMIN.overriding("outage"), "report")
    assert "report (deleted)</td>" in await page_client.text("/sources/shop")


async def test_only_admins_change_a_source(page_client, shop):
    await page_client.sign_in("operator")
    for path in ("/new-source", "/sources/shop/edit"):
        assert (await page_client.get(path)).status == 403
    for path in ("/new-source", "/sources/shop/edit", "/sources/shop/delete"):
        response = await page_client.post(path, FIELDS | {"repository": shop.repository.url})
        assert response.status == 403
    assert (await page_client.post("/sources/shop/sync", {"take_over": "yes"})).status == 403
    assert (await page_client.post("/sources/shop/sync", {})).status == 303
    pages = await page_client.text("/sources") + await page_client.text("/sources/shop")
    assert "Sync now" in pages
    assert not any(it in pages for it in ("/new-source", "shop/edit", "shop/delete"))
    await page_client.sign_in("viewer")
    for path in ("/sources", "/sources/shop"):
        assert (await page_client.get(path)).status == 403


@pytest.mark.full
async def test_failed_source_shows_on_its_jobs(page_client, shop):
    shop.push(broken='schedule = "soon"')
    await shop.poll()
    for role, knows_cause in (("operator", True), ("viewer", False)):
        await page_client.sign_in(role)
        page = await page_client.text("/jobs/report")
        assert ("Source failed" in page, "broken.toml" in page) == (True, knows_cause)
        assert "(failed)" in await page_client.text("/jobs")


@pytest.mark.full
async def test_page_shows_warnings_and_offers_a_takeover_after_a_conflict(
    page_client, shop, backend
):
    shop.push(load='after = ["extrcat"]')
    await shop.sync()
    page = await page_client.text("/sources/shop")
    assert ("extrcat" in page, "Take over" in page) == (True, False)
    other = await GitSource(backend, "other").create()
    await other.poll()
    page = await page_client.text("/sources/other")
    check_html(page)
    assert 'name="take_over"' in page


async def test_form_sets_and_removes_the_excluded_files(page_client, shop):
    for text, patterns in (("*.json, docs/", ["*.json", "docs/"]), ("", [])):
        fields = FIELDS | {"repository": shop.repository.url, "exclude": text}
        await page_client.post("/sources/shop/edit", fields)
        assert (await shop.show()).exclude == patterns
