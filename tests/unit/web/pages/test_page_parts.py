"""A live update has only the parts that changed, and still gives the browser the whole page."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from croncord.web.pages import parts
from tests.support.backend.many_jobs import LONG, crowd
from tests.support.web.page_client import open_pages

REFRESH = {"X-Croncord-Live": "1", "Accept-Encoding": "gzip"}


class Tab:
    """Refreshes a page as `static/parts.js` does."""

    def __init__(self, path):
        self.path = path
        self.known = []

    async def refresh(self, page_client):
        """Return the page, and the bytes of the hashes and the response body."""
        hashes = "".join(it["hash"] for it in self.known) or "-"
        answer = await page_client.get(self.path, headers=REFRESH | {parts.PARTS_HEADER: hashes})
        update = await answer.json()
        self.token = update["csrf"]
        slices = (
            self.known[slice(*it)] if isinstance(it, list) else [it] for it in update["parts"]
        )
        self.known = [part for it in slices for part in it]
        return "".join(it["text"] for it in self.known), len(hashes) + answer.content_length


def comparable(page):
    """Remove what the browser fills in."""
    page = re.sub(r'(csrf.token" (?:content|value)=")[^"]*| data-now="\d+"', r"\1", page)
    return re.sub(r"( data-(?:relative|elapsed)[^>]*>)[^<]*", r"\1", page)


@pytest.mark.full
@pytest.mark.heavy
async def test_one_run_costs_a_few_percent_of_the_job_list(backend, page_client):
    await crowd(backend, 70, strips=60)
    await page_client.sign_in()
    tab = Tab("/jobs")
    await tab.refresh(page_client)
    for number, percent in ((69, 1.5), (7, 3)):  # on the next page, and on this one
        await backend.ran(LONG % number)
        page, size = await tab.refresh(page_client)
        whole = await (await page_client.get("/jobs", headers=REFRESH)).text()
        assert page == comparable(whole)
        assert size < len(whole) * percent / 100


async def test_another_member_continues_with_the_parts_that_the_tab_has(backend, page_client):
    await backend.job()
    for _ in range(5):
        await backend.ran()
    await page_client.sign_in()
    tab = Tab("/runs")
    _, first = await tab.refresh(page_client)
    run = await backend.ran()
    async with open_pages(backend) as other:
        other.client.session.cookie_jar.update_cookies(
            {it.key: it.value for it in page_client.client.session.cookie_jar}
        )
        backend.services.cache.clear()
        page, size = await tab.refresh(other)
    assert page.count('<tr id="run-') == 6
    assert run in page
    assert size < first / 2
    page_client.csrf = tab.token
    assert (await page_client.post("/preferences")).status == 303


async def test_tabs_on_an_unchanged_page_split_it_once(page_client, monkeypatch):
    pages, split = [], parts.split
    monkeypatch.setattr(parts, "split", lambda page: pages.append(page) or split(page))
    await page_client.sign_in()
    for _ in range(3):
        await Tab("/jobs").refresh(page_client)
    assert len(pages) == 1


async def test_errors_stay_pages_and_unknown_hashes_are_ignored(page_client):
    await page_client.sign_in()
    answer = await page_client.get("/jobs/missing", headers=REFRESH | {parts.PARTS_HEADER: "-"})
    assert (answer.status, answer.content_type) == (404, "text/html")
    for known in ("", "é" * 9, "x" * 8000):
        answer = await page_client.get("/jobs", headers=REFRESH | {parts.PARTS_HEADER: known})
        assert all("text" in it for it in (await answer.json())["parts"])


def test_only_the_text_of_relative_times_is_left_out():
    kept = '<time datetime="1">noon</time><a title=" data-relative">text</a>'
    page = kept + '<time datetime="2" data-relative title="t">{}</time>'
    assert parts.split(page.format("in 3 s").encode()) == parts.split(page.format("now").encode())
    assert [it.text for it in parts.split(page.format("now").encode())] == [page.format("")]


def test_the_hashes_of_a_long_page_fit_into_a_header():
    page = b"".join(b"<tr>%500d</tr>" % number for number in range(3000))
    assert len("".join(it.hash for it in parts.split(page))) < 4000


_PAGES = st.lists(st.sampled_from("abcé")).map(lambda it: "".join(f"<tr>{c * 400}" for c in it))


@given(_PAGES, _PAGES)
def test_any_page_can_be_joined_from_any_earlier_one(before, after):
    known = parts.split(before.encode())
    update = parts.difference(parts.split(after.encode()), "".join(it.hash for it in known))
    slices = (known[slice(*it)] if isinstance(it, tuple) else [it] for it in update)
    assert "".join(part.text for it in slices for part in it) == after
    assert not any(it in known for it in update)
