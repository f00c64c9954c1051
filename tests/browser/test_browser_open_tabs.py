"""What an open tab costs a node: its log lines, and how often it refreshes."""

import asyncio
import logging
import re
from urllib.parse import quote

import pytest

from tests.support.waiting import HANG_SECONDS

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

COUNT_REFRESHES = """
const plainFetch = fetch;
window.refreshes = 0;
window.fetch = (url, options) => {
  if (!String(url).endsWith("/pulse")) refreshes += 1;
  return plainFetch(url, options);
};
delete window.SharedWorker;
document.cookie = "croncord_zone=Europe%2FBerlin; path=/";
"""
"""Without the worker, and with a known time zone, only the test causes refreshes."""
REPORT_CHANGE = "document.dispatchEvent(new CustomEvent('croncord:refresh', {detail: 1}))"
NEXT_UPDATE = """() => {
  window.updated = new Promise((resolve) => {
    document.addEventListener("croncord:page", (it) => it.detail.querySelector("main h1") && resolve());
  });
}"""


async def test_open_tabs_log_only_their_first_load_at_level_info(desk_window, backend, caplog):
    page, run = desk_window.page, backend.run_ids["live"]
    job = backend.replica.state.open_runs[run].job
    paths = ["/", "/jobs", f"/jobs/{quote(job)}", f"/runs/{run}", "/nodes", "/cluster"]
    caplog.set_level(logging.INFO, "croncord.web.middleware")
    caplog.clear()
    for path in paths:
        await desk_window.go(path)
        async with page.expect_response(lambda it: "x-croncord-parts" in it.request.headers):
            await page.evaluate(REPORT_CHANGE)
    assert [it.split()[1] for it in caplog.messages if it.startswith("GET ")] == paths


async def refresh_that_takes(desk_window, ms):
    """Open the overview with a stopped clock, and let one refresh take so long."""
    page, requests = desk_window.page, asyncio.Queue()
    await page.clock.install(time="2030-01-01T00:00:00Z")
    await page.clock.pause_at("2030-01-01T01:00:00Z")
    await page.add_init_script(COUNT_REFRESHES)
    await desk_window.go("/")
    await page.route(re.compile("/$"), requests.put_nowait)
    await page.evaluate(NEXT_UPDATE)
    await page.evaluate(REPORT_CHANGE)
    held = await asyncio.wait_for(requests.get(), HANG_SECONDS)
    await page.clock.run_for(ms)
    await held.continue_()
    await page.evaluate("updated")
    return page


@pytest.mark.parametrize("ms", [20, 1000])
async def test_a_tab_rests_four_times_as_long_as_its_last_refresh_took(desk_window, ms):
    page = await refresh_that_takes(desk_window, ms)
    await page.evaluate(REPORT_CHANGE)
    await page.clock.run_for(4 * ms - 10)
    assert await page.evaluate("refreshes") == 1
    await page.clock.run_for(20)
    assert await page.evaluate("refreshes") == 2


async def test_a_tab_that_becomes_visible_does_not_rest(desk_window):
    page = await refresh_that_takes(desk_window, 1000)
    await page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
    assert await page.evaluate("refreshes") == 2
