"""What the pages of a failed run and of its job offer to the user who follows an alert."""

import html
import re

import pytest

from croncord.domain.auth.credentials import Grant
from croncord.service import Caller
from croncord.web.format import linked
from croncord.web.pages.runs.same_error import same_error
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html
from tests.unit.web.pages.test_failure_pages import active, backend, fail, groups

__all__ = ["backend"]
pytestmark = pytest.mark.heavy


async def newest_failure(backend, job):
    return (await groups(backend, job=job))[0].failures[0].run


async def submit(page_client, path, action):
    page = await page_client.text(path)
    check_html(page)
    found = re.search(rf'action="{action}">(.*?)</form>', page, re.DOTALL)[1]
    pairs = re.findall(r'name="(\w+)" value="([^"]*)"', found)
    fields = {name: html.unescape(value) for name, value in pairs[1:]}
    response = await page_client.post(action, fields)
    assert (response.status, response.headers["Location"]) == (303, path)


async def test_superseded_run_acknowledges_and_mutes_its_job(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "a")
    path = f"/runs/{await newest_failure(backend, 'a')}"
    await fail(backend, "a")
    await submit(page_client, path, "/problems/acknowledge")
    assert not await groups(backend)
    await submit(page_client, path, "/jobs/a/mute")
    await submit(page_client, path, "/jobs/a/unmute")


async def test_an_old_run_shows_a_newer_error_beside_its_buttons(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "a", error="old error")
    path = f"/runs/{await newest_failure(backend, 'a')}"
    await backend.ran("a")
    await fail(backend, "a", error="new error")
    own, _, other = (await page_client.text(path)).partition('class="further')
    assert "Acknowledge" not in own
    assert "new error" in other.lower().partition("acknowledge")[0]


async def test_jobs_with_the_same_error_are_counted_and_rerun(backend, page_client):
    await page_client.sign_in()
    await fail(backend, "a", "b", "c")
    await fail(backend, "d", error="no space left on device")
    for path in ("/jobs/a", f"/runs/{await newest_failure(backend, 'a')}"):
        link = re.search('href="([^"]+)">2 other jobs</a>', await page_client.text(path))[1]
    assert "same error" not in await page_client.text("/jobs/d")
    await submit(page_client, link, "/failures/rerun")
    assert [it.job for it in active(backend)] == ["a", "b", "c"]


async def test_hidden_jobs_are_not_counted(backend):
    await fail(backend, "a", "b", tags=["team"])
    await fail(backend, "hidden")
    run_id = await newest_failure(backend, "a")
    run = backend.services.runs.row(backend.replica.state, ADMIN, run_id)
    reader = Caller("vera", "viewer", "", grants=(Grant(role="viewer", tags=("team",)),))
    same = await same_error(backend.services, reader, run)
    assert same.jobs == 1


@pytest.mark.parametrize(
    ("text", "urls"),
    [
        ("See https://w.test/a?b=1&c=2.", ["https://w.test/a?b=1&c=2"]),
        ("(http://w.test/a), https://w.test/A_(b)", ["http://w.test/a", "https://w.test/A_(b)"]),
        ('<b>https://w.test/"title="x</b>', ["https://w.test/"]),
        ("javascript:alert(1) ftp://w.test www.w.test me@w.test https://", []),
        ("https://w.test/\u202eabc", []),
    ],
)
def test_only_http_urls_of_a_description_become_links(text, urls):
    markup = linked(text)
    assert [html.unescape(str(it)) for it in re.findall('href="(.*?)"', markup)] == urls
    assert markup.striptags() == text
