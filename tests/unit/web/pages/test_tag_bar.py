"""Tags with counts and worst states: the service, the Tags menu, and the page of all tags."""

import html
import re

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.operations.jobs import TagsQuery
from croncord.service import Caller
from croncord.service.jobs.tags import TagService
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html, open_pages


@pytest.fixture
async def page_client(backend):
    await backend.job("invoice", tags=["billing", "prod"], owner="Data Team")
    await backend.job("draft", tags=["billing"], owner="data")
    await backend.job("deploy", tags=["web", "prod"])
    await backend.ran("invoice")
    await backend.ran("deploy", state="failed")
    async with open_pages(backend) as page_client:
        await page_client.sign_in()
        yield page_client


async def tags(backend, caller=ADMIN):
    found = await backend.services.get(TagService).list(caller, TagsQuery())
    return {it.name: (it.jobs, it.state, it.jobs_in_state) for it in found.items}


async def bar(page_client, path):
    page = await page_client.text(path)
    check_html(page)
    nav = re.search(r'id="tag-menu".*?</div>', page)[0]
    links = re.findall(r'<a href="([^"]+)"[^>]*>(.*?)</a>', nav)
    return [(re.sub("<.*?>", "", text), html.unescape(url)) for url, text in links]


async def test_tag_of_a_job_with_a_problem_shows_a_warning(page_client, backend):
    await backend.job("backup", tags=["db"], pause_after_failures=1)
    await backend.ran("backup", state="failed")
    assert "db 1 of 1 with a problem" in dict(await bar(page_client, "/jobs"))


async def test_tag_is_green_only_if_all_its_jobs_succeeded(page_client, backend):
    assert (await tags(backend))["billing"] == (2, "waiting", 1)
    await backend.ran("draft")
    assert (await tags(backend))["billing"] == (2, "succeeded", 2)
    run = await backend.run("draft")
    assert (await tags(backend))["billing"] == (2, "pending", 1)
    await backend.launch(run.id)
    assert (await tags(backend))["billing"] == (2, "running", 1)


async def test_failure_counts_until_a_new_result_or_a_pause(page_client, backend):
    await backend.launch((await backend.run("deploy")).id)
    assert (await tags(backend))["prod"] == (2, "failed", 1)
    await backend.services.jobs.pause(ADMIN, "deploy")
    assert (await tags(backend))["prod"] == (2, "paused", 1)


async def test_hidden_jobs_affect_neither_names_nor_counts_nor_states(page_client, backend):
    limited = Caller("user:tina", "viewer", "", grants=(Grant(tags=("billing",)),))
    assert await tags(backend, limited) == {
        "billing": (2, "waiting", 1),
        "prod": (1, "succeeded", 1),
    }


@pytest.mark.parametrize("query", ["tag=prod", "q=tag:prod", "tag=prod&at=60"])
async def test_links_add_and_remove_tags_and_keep_other_parameters(page_client, query):
    assert await bar(page_client, f"/jobs?sort=next_run&{query}") == [
        ("Clear tags", "/jobs?sort=next_run"),
        ("prod 1 of 2 failed", "/jobs?sort=next_run"),
        ("web 1 of 1 failed", "/jobs?sort=next_run&tag=prod&tag=web"),
        ("billing 1", "/jobs?sort=next_run&tag=prod&tag=billing"),
    ]


async def test_selection_without_jobs_can_be_undone(page_client):
    assert await bar(page_client, "/jobs?tag=web&tag=<b>") == [
        ("Clear tags", "/jobs"),
        ("&lt;b&gt; 0", "/jobs?tag=web"),
        ("web 0", "/jobs?tag=%3Cb%3E"),
    ]


@pytest.mark.parametrize(
    ("query", "label"),
    [
        ("", "Tags"),
        ("tag=prod", "Tag: prod"),
        ("tag=prod&tag=web", "Tags: prod +1"),
        (f"tag={'x' * 100}", f"Tag: {'x' * 15}…"),
    ],
)
async def test_button_shows_the_selection(page_client, query, label):
    assert f'popovertarget="tag-menu">{label}<' in await page_client.text(f"/jobs?{query}")


async def test_with_1000_tags_the_bar_keeps_failures_and_links_to_the_rest(page_client, backend):
    for job in range(20):
        await backend.job(f"j{job}", tags=[f"a{job}-{it}" for it in range(50)])
    links = await bar(page_client, "/jobs?sort=next_run")
    assert [text for text, _ in links[:2]] == ["prod 1 of 2 failed", "web 1 of 1 failed"]
    assert [text for text, _ in links[-2:]] == ["billing 2", "971 more tags…"]
    assert "1–60 of 1,003 tags" in await page_client.text(links[-1][1])
    found = await page_client.text(f"{links[-1][1]}&q=A19-49")
    assert 'href="/jobs?sort=next_run&amp;tag=a19-49"' in found


@pytest.mark.parametrize(
    ("search", "names"),
    [
        ("-tag:prod", ["draft"]),
        ("tag:prod -tag:web", ["invoice"]),
        ("-tag:web -tag:billing", []),
        ("owner:DATA", ["draft"]),
        ('owner:data owner:"data team"', ["draft", "invoice"]),
    ],
)
async def test_search_excludes_tags_and_selects_owners(page_client, search, names):
    page = await page_client.text(f"/jobs?q={search}")
    assert re.findall(r'<a id="n\w+"[^>]*>(\w+)', page) == names


async def test_success_on_another_node_does_not_hide_a_failure(backend):
    await backend.job("disk", tags=["ops"], target={"every_node": True})
    for node, state, shown in (
        ("n2", "failed", "failed"),
        ("n1", "succeeded", "failed"),
        ("n2", "succeeded", "succeeded"),
    ):
        run = await backend.run("disk", node=node)
        await backend.launch(run.id, node=node)
        await backend.finish(run.id, state, node=node)
        assert await tags(backend) == {"ops": (1, shown, 1)}
