"""An open page shows the current state, or says that it cannot."""

import asyncio
import re
import signal

import pytest

from tests.support.nodes.fleet import TOKEN, Fleet
from tests.support.servers.nginx import NAME, nginx_before
from tests.support.web.browser_window import expect, window

pytestmark = [pytest.mark.browser, pytest.mark.full, pytest.mark.asyncio(loop_scope="session")]

EVERY_URL, OVERVIEW = re.compile("."), re.compile("/$")
JSON = "application/json"


async def expect_stale(page, banner):
    await expect(page.get_by_text(banner)).to_be_visible()
    await expect(page).to_have_title(re.compile("^Not updating"))
    await expect(page.locator(".pill")).to_have_text("Not updating")
    await expect(page.locator("footer")).to_contain_text("Out of date")
    await expect(page.locator("main")).to_have_css("filter", "grayscale(1)")
    await expect(page.locator("main")).not_to_contain_text("Healthy")


async def expect_current(page):
    await expect(page.locator("footer")).to_contain_text("Up to date")
    await expect(page.locator("[data-why]:visible")).to_have_count(0)
    await expect(page).not_to_have_title(re.compile("Not updating"))
    await expect(page.locator("body")).not_to_contain_text(
        re.compile("Not updating|Status unknown")
    )
    await expect(page.locator("main")).to_have_css("filter", "none")


async def new_tab(watched, path):
    page = await watched.context.new_page()
    await page.goto(watched.base + path)
    return page


async def test_every_failed_refresh_marks_the_page_until_one_succeeds(desk_window):
    async def check(urls, banner, response):
        page = await new_tab(desk_window, "/")
        await page.route(urls, lambda route: route.fulfill(**response))
        await expect_stale(page, banner)
        await page.unroute(urls)
        await expect_current(page)

    statuses = (200, 401, 404, 502, 503)
    desk_window.expect_status(500, *statuses)
    error_page = await (await desk_window.context.request.get(f"{desk_window.base}/nope")).text()
    await asyncio.gather(
        *(
            check(EVERY_URL, "is not responding", {"status": it, "body": "proxy"})
            for it in statuses
        ),
        check(OVERVIEW, "cannot be refreshed", {"status": 500, "body": error_page}),
        check(OVERVIEW, "cannot be refreshed", {"content_type": JSON, "body": '{"parts": ['}),
    )


async def test_short_outage_is_not_shown_unless_the_tab_has_slept(desk_window):
    page = desk_window.page
    desk_window.expect_status(502)
    await page.clock.install(time="2030-01-01T00:00:00Z")
    await page.clock.pause_at("2030-01-01T01:00:00Z")

    async def is_stale_after(*, asleep, awake):
        await page.unroute(EVERY_URL)
        await desk_window.go("/")
        await page.route(EVERY_URL, lambda route: route.fulfill(status=502))
        await page.clock.fast_forward(asleep)
        await page.clock.run_for(awake)
        return await page.locator("[data-why]:visible").count() == 1

    assert not await is_stale_after(asleep=0, awake=9_000)
    assert await is_stale_after(asleep=0, awake=13_000)
    assert await is_stale_after(asleep=3_600_000, awake=2_500)


async def test_hidden_tab_keeps_its_title_current(desk_window):
    page = desk_window.page
    desk_window.expect_status(504)
    await page.clock.install()
    await page.add_init_script("Object.defineProperty(document, 'hidden', {value: true})")
    await desk_window.go("/")
    await page.route(EVERY_URL, lambda route: route.fulfill(status=504))
    await page.clock.run_for(45_000)
    await expect_stale(page, "is not responding")
    await page.unroute(EVERY_URL)
    await page.clock.fast_forward(30_000)
    await expect_current(page)


@pytest.mark.cluster
async def test_frozen_or_dead_cluster_is_visible_behind_nginx(browser, tmp_path):
    fleet = Fleet(tmp_path, 3, "--trusted-proxy", "127.0.0.1", "--allowed-host", NAME)
    with fleet, nginx_before(fleet, tmp_path / "nginx") as port:
        async with window(browser, f"https://{NAME}:{port}", ignore_https_errors=True) as watched:
            page = watched.page
            await watched.go("/login")
            await page.evaluate(
                "token => fetch('/login', {method: 'POST', body: new URLSearchParams({token})})",
                TOKEN,
            )
            await watched.go("/")
            for number in (signal.SIGSTOP, signal.SIGCONT, signal.SIGKILL):
                for node in fleet.nodes:
                    node.signal(number)
                if number == signal.SIGCONT:
                    await expect_current(page)
                else:
                    await expect_stale(page, "is not responding")
            await page.close()
            watched.forgive("Failed to load resource")


async def test_job_page_follows_an_edit_a_rename_and_the_deletion(node, node_window):
    page, main = node_window.page, node_window.page.locator("main")
    node_window.expect_status(404)
    job = node.post("/api/v1/jobs", {"name": "old", "script": "echo 1", "schedule": "1 3 1 1 *"})
    path = f"/api/v1/jobs/{job['id']}"
    await node_window.go("/jobs/old")
    parameters = [{"name": "REGION", "default": "eu"}]
    edit = {"script": "echo 2", "schedule": "2 4 1 1 *", "parameters": parameters}
    node.change("PATCH", path, edit)
    await expect(page.locator(".about")).to_contain_text("2 4 1 1 *")
    text = await main.inner_text()
    assert all(it in text for it in ("echo 2", "REGION", "Version 2", "Versions"))
    assert not any(it in text for it in ("echo 1", "1 3 1 1 *"))

    node.change("PATCH", path, {"name": "new-name"})
    node.post("/api/v1/jobs", {"name": "old", "script": "echo other", "schedule": "@manual"})
    await page.wait_for_url("**/jobs/new-name")
    await expect(main).to_contain_text("echo 2")
    assert "/jobs/old" not in await page.content()

    node.change("DELETE", path)
    await expect_stale(page, "no longer available")
    await expect(main.get_by_role("button")).to_have_text(["Restore"])


async def test_silent_log_stream_is_replaced(node, node_window, tmp_path):
    page = node_window.page
    script = f'until [ -e "{tmp_path}/go" ]; do sleep 0.1; done; echo late; echo ::notice done'
    node.post("/api/v1/jobs", {"name": "quiet", "script": script, "schedule": "@manual"})
    run = node.post("/api/v1/jobs/quiet/run")["id"]
    streams = []

    async def hold_first(route):
        streams.append(route)
        if len(streams) > 1:
            await route.continue_()

    await page.route(re.compile("/output"), hold_first)
    await node_window.go(f"/runs/{run}")
    (tmp_path / "go").touch()
    await expect(page.get_by_role("log")).to_contain_text("late")
    await expect(page.get_by_role("region", name="Annotations")).to_contain_text("done")
