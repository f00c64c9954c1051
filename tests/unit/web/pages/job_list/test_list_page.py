"""The job list's order, its menu of states, and the page without rows."""

import re

import pytest

from croncord.operations.jobs import JobsQuery
from tests.support.backend.services import ADMIN
from tests.support.web.job_list import late_job, links_of, rows, start, text_of

BY_ATTENTION = ["x-failed", "y-failed", "w-late", "v-long", "a-good", "b-paused", "c-short"]


@pytest.fixture
async def jobs(backend, page_client):
    for name in set(BY_ATTENTION) - {"w-late"}:
        await backend.job(name, tags=["some"] if name in ("a-good", "y-failed") else [])
    await backend.ran("a-good")
    for name in ("x-failed", "y-failed", "b-paused"):
        await backend.ran(name, state="failed")
    await start(backend, "v-long")
    await late_job(backend, "w-late")
    await start(backend, "c-short")
    await page_client.sign_in()
    await page_client.post("/jobs/b-paused/pause")


async def menu(page_client, name, query=""):
    page = await page_client.text(f"/jobs?{query}")
    return links_of(re.search(f'<button[^>]* popovertarget="{name}-menu".*?</div>', page)[0])


@pytest.mark.usefixtures("jobs")
@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("", BY_ATTENTION),
        ("q=o", ["y-failed", "v-long", "a-good", "c-short"]),
        ("tag=some", ["y-failed", "a-good"]),
        ("state=running", ["v-long", "c-short"]),
        ("sort=name", sorted(BY_ATTENTION)),
    ],
)
async def test_jobs_that_need_attention_come_first(page_client, query, expected):
    assert [*await rows(page_client, query)] == expected


@pytest.mark.usefixtures("jobs")
@pytest.mark.parametrize("words", ["", "-"], ids=["from the index", "from a search"])
@pytest.mark.parametrize("limit", [1, 2, 3])
async def test_pages_continue_across_the_groups(backend, words, limit):
    names, cursor = [], ""
    while cursor is not None:
        query = JobsQuery(q=words, limit=limit, cursor=cursor)
        page = await backend.services.jobs.list_for_people(ADMIN, query, attention_first=True)
        names += [it.name for it in page.items]
        cursor = page.next_cursor
    assert names == BY_ATTENTION


@pytest.mark.usefixtures("jobs")
async def test_api_keeps_its_order_and_counts(api):
    page = await api.get("/api/v1/jobs")
    assert [it["name"] for it in page["items"]] == sorted(BY_ATTENTION)
    assert page["states"] == {"failed": 2, "running": 2, "paused": 1, "succeeded": 1, "waiting": 1}
    assert page["problems"] == {"late": 1}


@pytest.mark.usefixtures("jobs")
@pytest.mark.parametrize(
    ("query", "label"),
    [("", "All 7"), ("state=failed", "Failed 2"), ("q=state:late", "Late 1")],
)
async def test_state_counts_add_up_whichever_is_chosen(page_client, query, label):
    button, everything, *states, last = await menu(page_client, "state", query)
    assert (button, everything, last) == (label, "All 7", "Deleted jobs")
    assert states == ["Failed 2", "Running 2", "Paused 1", "Late 1", "Succeeded 1"]


async def test_late_job_that_failed_counts_once_and_is_found_by_both(page_client, backend):
    await late_job(backend, "both")
    await backend.ran("both", state="failed")
    await page_client.sign_in()
    assert (await menu(page_client, "state"))[1:-1] == [
        "All 1",
        "Failed 1",
        "Late 1 of the jobs above",
    ]
    for state in ("failed", "late"):
        assert [*await rows(page_client, f"state={state}")] == ["both"]


async def test_select_all_takes_exactly_the_listed_jobs(page_client, backend):
    await backend.job("new")
    await late_job(backend, "late")
    await page_client.sign_in()
    assert [*await rows(page_client, "state=waiting")] == ["new"]
    answer = await page_client.post("/jobs/bulk/export", {"all": "1", "filter.state": "waiting"})
    assert re.findall('name = "(.*)"', await answer.text()) == ["new"]


@pytest.mark.parametrize(
    ("role", "others"),
    [("admin", ["Heartbeat", "Discover", "Import"]), ("operator", ["Heartbeat", "Import"])],
)
async def test_new_job_offers_what_the_user_may_do(page_client, role, others):
    await page_client.sign_in(role)
    assert [it.split()[0] for it in (await menu(page_client, "new"))[1:]] == others


@pytest.mark.parametrize("role", ["admin", "viewer"])
async def test_empty_list_says_what_to_do_and_links_to_deleted_jobs(page_client, role):
    await page_client.sign_in(role)
    page = await page_client.text("/jobs")
    assert "No jobs yet" in page
    assert ("Create your first job" in text_of(page)) == (role == "admin")
    assert 'href="/deleted-jobs"' in page
