"""Tags with counts and worst states: the service, the tag bar, and the page of all tags."""

import html
import re

import pytest
from page_visitor import check_html, visiting
from sample_services import ADMIN

from croncord.domain.auth.credentials import Grant
from croncord.operations.jobs import TagsQuery
from croncord.service import Caller


@pytest.fixture
async def visitor(office):
    await office.job("invoice", tags=["billing", "prod"], owner="Data Team")
    await office.job("draft", tags=["billing"], owner="data")
    await office.job("deploy", tags=["web", "prod"])
    await office.ran("invoice")
    await office.ran("deploy", state="failed")
    async with visiting(office) as visitor:
        await visitor.sign_in()
        yield visitor


async def tags(office, caller=ADMIN):
    found = await office.services.tags.list(caller, TagsQuery())
    return {it.name: (it.jobs, it.state, it.jobs_in_state) for it in found.items}


async def bar(visitor, path):
    page = await visitor.text(path)
    check_html(page)
    nav = re.search(r'aria-label="Tags".*?</nav>', page)[0]
    links = re.findall(r'<a href="([^"]+)"[^>]*>(.*?)</a>', nav)
    return [(re.sub("<.*?>", "", text), html.unescape(url)) for url, text in links]


async def test_tag_is_green_only_if_all_its_jobs_succeeded(visitor, office):
    assert (await tags(office))["billing"] == (2, "waiting", 1)
    await office.ran("draft")
    assert (await tags(office))["billing"] == (2, "succeeded", 2)
    run = await office.run("draft")
    assert (await tags(office))["billing"] == (2, "pending", 1)
    await office.launch(run.id)
    assert (await tags(office))["billing"] == (2, "running", 1)


async def test_failure_counts_until_a_new_result_or_a_pause(visitor, office):
    await office.launch((await office.run("deploy")).id)
    assert (await tags(office))["prod"] == (2, "failed", 1)
    await office.services.jobs.pause(ADMIN, "deploy")
    assert (await tags(office))["prod"] == (2, "paused", 1)


async def test_hidden_jobs_affect_neither_names_nor_counts_nor_states(visitor, office):
    limited = Caller("user:tina", "viewer", "", grants=(Grant(tags=("billing",)),))
    assert await tags(office, limited) == {
        "billing": (2, "waiting", 1),
        "prod": (1, "succeeded", 1),
    }


@pytest.mark.parametrize("query", ["tag=prod", "q=tag:prod", "tag=prod&at=60"])
async def test_links_add_and_remove_tags_and_keep_other_parameters(visitor, query):
    assert await bar(visitor, f"/jobs?sort=next_run&{query}") == [
        ("prod 1/2 failed", "/jobs?sort=next_run"),
        ("web 1/1 failed", "/jobs?sort=next_run&tag=prod&tag=web"),
        ("billing 1", "/jobs?sort=next_run&tag=prod&tag=billing"),
        ("Clear tags", "/jobs?sort=next_run"),
    ]


async def test_selection_without_jobs_can_be_undone(visitor):
    assert await bar(visitor, "/jobs?tag=web&tag=<b>") == [
        ("&lt;b&gt; 0", "/jobs?tag=web"),
        ("web 0", "/jobs?tag=%3Cb%3E"),
        ("Clear tags", "/jobs"),
    ]


async def test_with_1000_tags_the_bar_keeps_failures_and_links_to_the_rest(visitor, office):
    for job in range(20):
        await office.job(f"j{job}", tags=[f"a{job}-{it}" for it in range(50)])
    links = await bar(visitor, "/jobs?sort=next_run")
    assert [text for text, _ in links[:2]] == ["prod 1/2 failed", "web 1/1 failed"]
    assert [text for text, _ in links[-2:]] == ["billing 2", "971 more tags…"]
    assert "1–60 of 1,003 tags" in await visitor.text(links[-1][1])
    found = await visitor.text(f"{links[-1][1]}&q=A19-49")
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
async def test_search_excludes_tags_and_selects_owners(visitor, search, names):
    page = await visitor.text(f"/jobs?q={search}")
    assert re.findall(r'<a id="n\d+"[^>]*>(\w+)', page) == names


@pytest.mark.parametrize("level", [3, 4])
async def test_success_on_another_node_does_not_hide_a_failure(office, level):
    office.replica.state.level = level
    await office.job("disk", tags=["ops"], target={"every_node": True})
    for node, state, shown in (
        ("n2", "failed", "failed"),
        ("n1", "succeeded", "failed"),
        ("n2", "succeeded", "succeeded"),
    ):
        run = await office.run("disk", node=node)
        await office.launch(run.id, node=node)
        await office.finish(run.id, state, node=node)
        assert await tags(office) == {"ops": (1, shown, 1)}
