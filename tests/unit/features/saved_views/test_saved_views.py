"""Saved views: a name for filters and order, each person's own, without scripts."""

import re
from html import unescape

import pytest

from tests.support.web.page_client import check_html, open_pages


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await backend.job("backup", tags=["prod"])
        await backend.job("sync")
        await page_client.sign_in("viewer")
        yield page_client


def links(page):
    menu = re.search('id="view-menu" popover>.*?</div>', page)
    found = re.findall(r'<a [^>]*href="([^"]+)"[^>]*>([^<]+)</a>', menu[0]) if menu else []
    return {word: unescape(href) for href, word in found}


async def test_a_filtered_list_is_saved_opened_and_forgotten(page_client):
    assert links(await page_client.text("/jobs")) == {}
    page = await page_client.text("/jobs?q=tag%3Aprod&sort=next_run&cursor=&at=0")
    form = await page_client.text(links(page)["Save view…"])
    check_html(form)
    assert "q: tag:prod" in form
    query = unescape(re.search('name="query" value="([^"]+)"', form)[1])
    answer = await page_client.post("/views", listing="jobs", query=query, name="what <matters>")
    assert answer.headers["Location"] == "/jobs?q=tag%3Aprod&sort=next_run"
    page = await page_client.text("/jobs")
    check_html(page)
    href = links(page)["what &lt;matters&gt;"]
    page = await page_client.text(href)
    assert "1–1 of 1" in page
    assert "View: what &lt;matters&gt;" in page
    assert "Save view…" not in links(page)
    assert links(await page_client.text("/runs")) == {}
    kept = await page_client.text(links(page)["Manage views"])
    check_html(kept)
    answer = await page_client.post("/views/forget", listing="jobs", name="what <matters>")
    assert answer.status == 303
    assert links(await page_client.text("/jobs")) == {}


async def test_views_of_runs_keep_times_and_are_private(page_client):
    answer = await page_client.post(
        "/views", listing="runs", query="state=failed&since=2027-01-01&cursor=x", name="this year"
    )
    assert answer.headers["Location"] == "/runs?state=failed&since=2027-01-01"
    assert "this year" in links(await page_client.text("/runs"))
    await page_client.post("/logout")
    await page_client.sign_in("operator")
    assert links(await page_client.text("/runs")) == {}


async def test_a_wrong_name_comes_back_with_the_reason(page_client):
    answer = await page_client.post("/views", listing="jobs", query="state=failed", name="a/b")
    assert answer.status == 422
    page = await answer.text()
    check_html(page)
    assert "ust not contain `/`" in page
    assert 'value="a/b"' in page
    assert (await page_client.post("/views", listing="nodes", query="", name="x")).status == 404
    assert (await page_client.post("/views/forget", listing="jobs", name="x")).status == 404
