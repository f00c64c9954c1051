"""Open pages learn of the changes that concern them, and share renderings without leaks."""

import asyncio
import json
import re
from collections import Counter

import pytest
from aiohttp.test_utils import TestClient
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.features.saved_views.operations import ViewBody, ViewDefinition
from croncord.operations.auth import UserRef
from croncord.operations.nodes import NodeRef
from croncord.protocol.vitals import NodeReport
from croncord.service import live_pages
from croncord.web.pages import live, shared
from croncord.web.pages.frame import Frame
from tests.support.backend.services import ADMIN, PASSWORD
from tests.support.builders import vitals
from tests.support.web.page_client import PageClient, pages_of

pytestmark = pytest.mark.heavy

REFRESH = {"X-Croncord-Live": "1"}


class Browser(PageClient):
    async def refresh(self, path="/", index=None, cookies=None, status=200):
        headers = REFRESH if index is None else REFRESH | {live.INDEX_HEADER: str(index)}
        answer = await self.get(path, headers=headers, cookies=cookies)
        assert answer.status == status
        return await answer.text()


@pytest.fixture
async def sign_in(backend, monkeypatch):
    """Return a function that creates a user and signs it in, in a browser of its own."""
    monkeypatch.setattr(shared, "SHARED_SECONDS", 3600)
    monkeypatch.setattr(live_pages, "INTERVAL_SECONDS", 0)
    clients = []
    async with pages_of(backend) as server:

        async def sign_in(name, role="operator", team=None):
            grants = (Grant(role=role, tags=(team,)),) if team else ()
            await backend.add_user(name, "viewer" if team else role, grants=grants)
            clients.append(TestClient(server))
            browser = Browser(backend, clients[-1])
            await browser.post("/login", name=name, password=PASSWORD)
            browser.csrf = re.search('"csrf-token" content="(.+?)"', await browser.text("/pulse"))[
                1
            ]
            browser.caller = (await backend.services.access.sign_in(name, PASSWORD, "::1"))[0]
            return browser

        yield sign_in
        for client in clients:
            await client.session.close()


@pytest.fixture
def rendered(monkeypatch):
    """Count the renderings of each template."""
    counts, page = Counter(), Frame.page

    async def counting(self, request, template, *args, **options):
        counts[template] += 1
        return await page(self, request, template, *args, **options)

    monkeypatch.setattr(Frame, "page", counting)
    return counts


async def next_change(stream):
    while not (line := await stream.content.readline()).startswith(b"data:"):
        assert line, "the stream ended"
    return json.loads(line.removeprefix(b"data:"))


@pytest.mark.parametrize("path", ["/", "/jobs", "/runs", "/nodes", "/cluster", "/jobs/backup"])
async def test_users_with_equal_rights_share_one_rendering(backend, sign_in, rendered, path):
    await backend.job()
    await backend.launch((await backend.run()).id)
    browsers = [await sign_in(f"person-{number}") for number in range(5)]
    pages = await asyncio.gather(*(browser.refresh(path) for browser in browsers * 4))
    assert rendered.total() == 1
    for browser, page in zip(browsers * 4, pages, strict=True):
        (browser.csrf,) = set(re.findall(r'csrf.token" (?:content|value)="(.*?)"', page))
        assert (await browser.post("/preferences")).status == 303
        assert re.findall(r"person-\d", page) == [browser.caller.name.removeprefix("user:")]


async def test_a_shared_page_has_the_live_regions_of_the_users_own_page(backend, sign_in):
    await backend.job()
    await backend.ran()
    browser = await sign_in("ada")
    pages = [await browser.refresh("/runs"), await (await browser.get("/runs")).text()]
    shared, own = (page[page.index("<main") : page.index("</main>")] for page in pages)
    assert "backup" in shared
    assert re.sub("<time.*?</time>", "", shared) == re.sub("<time.*?</time>", "", own)


async def test_teams_roles_and_preferences_get_their_own_renderings(backend, sign_in):
    for team in ("red", "blue"):
        await backend.job(f"job-of-{team}", tags=[team])
        await backend.launch((await backend.run(f"job-of-{team}")).id)
    admin, red = await sign_in("ada", "admin"), await sign_in("bo", team="red")
    blue, viewer = await sign_in("cy", team="blue"), await sign_in("di", "viewer", team="red")
    pages = [await browser.refresh("/runs") for browser in (admin, red, blue, viewer)]
    jobs = [set(re.findall(r"job-of-(\w+)", page)) for page in pages]
    assert jobs == [{"red", "blue"}, {"red"}, {"blue"}, {"red"}]
    assert ["/kill" in page for page in pages] == [True, True, True, False]
    assert "Times in Asia/Tokyo" in await red.refresh("/runs", 1, {"croncord_zone": "Asia/Tokyo"})
    await admin.refresh("/jobs/job-of-red")
    assert "job-of-red" not in await blue.refresh("/jobs")
    await blue.refresh("/jobs/job-of-red", status=404)


async def test_a_users_note_and_saved_views_are_not_shared(backend, sign_in):
    ada, bo = await sign_in("ada"), await sign_in("bo")
    await backend.views.put(
        ada.caller,
        ViewDefinition(listing="runs", view="private view", body=ViewBody(query="state=failed")),
    )
    assert "private note" not in await bo.refresh("/runs", 1, {"croncord_note": "private%20note"})
    assert "private view" in await ada.refresh("/runs", 1)
    assert "private" not in await bo.refresh("/runs", 1)


async def test_the_requester_of_a_run_does_not_get_the_approvers_page(backend, sign_in):
    await backend.job(approver="operator")
    ada, bo = await sign_in("ada"), await sign_in("bo")
    await backend.services.jobs.run(ada.caller, "backup")
    assert "needs your approval" in await bo.refresh()
    assert "needs approval" in await ada.refresh()


async def test_a_refresh_shows_the_change_that_caused_it(backend, sign_in, rendered):
    browser = await sign_in("ada")
    await browser.refresh("/jobs")
    await backend.job("first")
    index = backend.replica.status().applied_index
    assert "first" in await browser.refresh("/jobs", index)
    await backend.job("second")
    await browser.refresh("/jobs", index)
    assert rendered["jobs.html"] == 2
    for header in (None, "", "x", "-1", "9" * 5000):
        assert "second" in await browser.refresh("/jobs", header)
    assert rendered["jobs.html"] == 3


async def test_an_old_rendering_is_not_shared(sign_in, rendered, monkeypatch):
    browser = await sign_in("ada")
    await browser.refresh()
    monkeypatch.setattr(shared, "SHARED_SECONDS", -1)
    await browser.refresh()
    assert rendered["overview.html"] == 2


async def test_new_gauges_outdate_only_the_pages_that_show_them(backend, sign_in, rendered):
    browser = await sign_in("ada")
    for changed in ({}, {"cpu_percent": 73.0}, {"cpu_percent": 73.0, "pressure": "disk"}):
        report = replace(vitals("n1", backend.clock.now()), **changed)
        backend.node_reports = (NodeReport(vitals=report, age_seconds=0, clock_offset_ms=0),)
        await browser.text("/jobs")
        await browser.text("/nodes")
    assert (rendered["jobs.html"], rendered["nodes.html"]) == (2, 3)


async def test_a_shared_page_has_the_name_and_the_message_of_its_reader(sign_in, rendered):
    ada, bo = await sign_in("ada"), await sign_in("bo")
    assert '<strong class="wrap">ada<' in await ada.text("/")
    assert '<strong class="wrap">bo<' in await bo.text("/")
    assert rendered["overview.html"] == 1
    assert "Job saved" in await (await bo.get("/", cookies={"croncord_note": "Job%20saved"})).text()
    assert "Job saved" not in await ada.text("/")


async def test_readers_that_wait_during_constant_change_share_the_next_rendering(
    backend, sign_in, rendered, monkeypatch
):
    browser, page, waiting = await sign_in("ada"), Frame.page, []
    read = backend.services.state_client.read

    async def counting_read(**options):
        state = await read(**options)
        waiting.append(asyncio.current_task())
        return state

    async def slow_page(self, *arguments, **options):
        while len({*waiting}) < 5:
            await asyncio.sleep(0)
        await backend.job(f"job-{rendered.total()}")
        return await page(self, *arguments, **options)

    monkeypatch.setattr(backend.services.state_client, "read", counting_read)
    monkeypatch.setattr(Frame, "page", slow_page)
    pages = await asyncio.gather(*(browser.text("/jobs") for _ in range(5)))
    assert rendered["jobs.html"] == 2
    assert sorted("job-0" in it for it in pages) == [False, True, True, True, True]


async def test_a_removed_user_gets_no_shared_page(backend, sign_in):
    ada, bo = await sign_in("ada"), await sign_in("bo")
    await ada.refresh()
    await backend.services.users.remove_user(ADMIN, UserRef(name="bo"))
    await bo.refresh(index=1, status=303)


async def test_the_stream_names_only_the_changed_jobs_of_the_users_team(backend, sign_in):
    red = await backend.job("red", tags=["red"])
    await backend.job("blue", tags=["blue"])
    stream = await (await sign_in("ada", team="red")).get("/live")
    assert (await next_change(stream))["jobs"] is None
    await backend.run("blue")
    await backend.run("red")
    index = backend.replica.status().applied_index
    assert await next_change(stream) == {"index": index, "jobs": [red.id]}
    await backend.services.cluster.drain(ADMIN, NodeRef(name="n2"))
    assert (await next_change(stream))["jobs"] is None
    stream.close()


async def test_many_changes_become_one_batch_and_a_slow_follower_misses_nothing(
    backend, monkeypatch
):
    service = backend.services.live
    monkeypatch.setattr(live_pages, "GATHER_SECONDS", 3600)
    quick, slow = service.follow(ADMIN), service.follow(ADMIN)
    await anext(quick), await anext(slow)
    for names in ("abc", "de"):
        jobs = [(await backend.job(name)).id for name in names]
        service._publish()
        assert (await anext(quick)).jobs == jobs
    assert await anext(slow) == (backend.replica.status().applied_index, None)
    await quick.aclose(), await slow.aclose()


async def test_pages_of_one_job_name_it_for_the_script(backend, sign_in):
    job, run = await backend.job(), await backend.run()
    browser = await sign_in("ada")
    for path in ("/jobs/backup", f"/runs/{run.id}", f"/flows/{run.id}"):
        assert f'data-live-jobs="{job.id}"' in await browser.text(path)
    assert "data-live-jobs" not in await browser.text("/")
