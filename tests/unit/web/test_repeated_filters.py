"""Repeated filters combine in the API, on pages and in bulk actions; other repetitions are rejected."""

import html
import re

import pytest

from croncord.operations.jobs import JobsQuery
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html

pytestmark = pytest.mark.heavy

JOBS = {"both": ["billing", "prod"], "billing": ["billing"], "prod": ["prod"], "off": ["prod"]}


@pytest.fixture(autouse=True)
async def _jobs(backend):
    for name, tags in JOBS.items():
        await backend.job(name, tags=tags, paused=name == "off")
    await backend.ran("billing", state="failed")
    await backend.ran("prod")
    await backend.run("both")


def listed(page):
    return set(re.findall(r'<a id="n\w+" href="[^"]+">(\w+)</a>', page))


def hidden_fields(page, prefix):
    pairs = re.findall(rf'type="hidden" name="({prefix}[^"]*)" value="([^"]*)"', page)
    return [(name, html.unescape(value)) for name, value in pairs]


@pytest.mark.parametrize(
    ("query", "names"),
    [
        ("tag=billing&tag=prod", {"both"}),
        ("tag[]=billing&tag[]=prod", {"both"}),
        ("state=failed&state=paused", {"billing", "off"}),
        ("tag=prod&paused=false", {"both", "prod"}),
        ("limit=9&limit=9&tag=&tag=billing", {"both", "billing"}),
    ],
)
async def test_api_job_filters_combine(api, query, names):
    assert {it["name"] for it in (await api.get(f"/api/v1/jobs?{query}"))["items"]} == names


@pytest.mark.parametrize(
    ("query", "names"),
    [
        ("q=tag:billing+tag:prod", {"both"}),
        ("tag=billing&q=tag:prod", {"both"}),
        ("q=state:failed+state:paused", {"billing", "off"}),
        ("q=tag:prod+paused:no", {"both", "prod"}),
        ("q=paused:yes+state:failed", set()),
        ("q=paused:maybe", set()),
        ("q=paused:yes+paused:no", set()),
    ],
)
async def test_page_job_filters_combine(page_client, query, names):
    await page_client.sign_in()
    page = await page_client.text(f"/jobs?{query}")
    check_html(page)
    assert listed(page) == names


async def test_links_of_the_job_list_keep_all_filters(page_client):
    await page_client.sign_in()
    page = await page_client.text("/jobs?tag=billing&tag=prod&q=state:waiting")
    search_form = re.search('role="search" data-live-form.*?</form>', page)[0]
    assert re.findall(r'name="(\w+)"[^>]* value="([^"]+)"', search_form) == [
        ("q", "state:waiting"),
        ("tag", "billing"),
        ("tag", "prod"),
    ]
    assert 'href="/jobs?tag=billing&amp;tag=prod">All' in page
    assert "/jobs?tag=billing&amp;tag=prod&amp;q=state%3Awaiting&amp;sort=next_run" in page
    saved = await page_client.post(
        "/views", listing="jobs", name="mine", query="tag=billing&tag=prod"
    )
    assert saved.headers["Location"] == "/jobs?tag=billing&tag=prod"


@pytest.mark.parametrize("query", ["q=tag:billing+tag:prod", "tag=billing&tag=prod"])
async def test_a_bulk_action_applies_to_the_listed_jobs_only(page_client, backend, query):
    await page_client.sign_in()
    fields = hidden_fields(await page_client.text(f"/jobs?{query}"), "filter")
    question = await (await page_client.post("/jobs/bulk/pause", fields, all="1")).text()
    await page_client.post(
        "/jobs/bulk/pause", hidden_fields(question, "filter"), all="1", confirmed="yes"
    )
    paused = await backend.services.jobs.list(ADMIN, JobsQuery(paused=True))
    assert {it.name for it in paused.items} == {"both", "off"}


async def test_run_states_add_up_across_pages(api):
    path = "/api/v1/runs?state=failed&state=pending&trigger=manual&trigger=schedule&limit=1"
    first = await api.get(path)
    second = await api.get(f"{path}&cursor={first['next_cursor']}")
    assert {it["job"] for it in first["items"] + second["items"]} == {"billing", "both"}
    assert second["next_cursor"] is None


async def test_the_run_list_shows_each_value_of_a_filter(page_client):
    await page_client.sign_in()
    page = await page_client.text("/runs?state=failed&state=pending")
    check_html(page)
    assert re.findall(r'<option value="(\w+)" selected', page) == ["failed", "pending"]
    assert set(re.findall(r'href="/jobs/[^"]+"[^>]*>(both|billing|prod)<', page)) == {
        "billing",
        "both",
    }


async def test_too_many_combinations_are_rejected(api):
    query = "&".join(f"node=n{number}" for number in range(65))
    _, problem = await api.problem("GET", f"/api/v1/runs?{query}")
    assert "65 combinations" in problem["detail"]


async def test_node_states_add_up(api, page_client):
    assert len((await api.get("/api/v1/nodes?state=up&state=down"))["items"]) == 2
    await page_client.sign_in()
    page = await page_client.text("/nodes?state=up&state=down&role=leader&role=follower")
    check_html(page)
    assert hidden_fields(page, "state")[:2] == [("state", "up"), ("state", "down")]


async def test_other_parameters_take_one_value(api, page_client):
    assert await api.wrong_fields("GET", "/api/v1/runs?job=prod&job=both") == ["job"]
    await page_client.sign_in()
    for path in ("/runs?job=a&job=b", "/audit?by=a&by=b", "/jobs/prod/run?node=n1&node=n2"):
        assert "is given more than once" in await page_client.text(path, 422)
