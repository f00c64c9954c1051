"""A browser on each of three nodes while the leader is killed: what pages say, and what was typed."""

import asyncio
import contextlib

import pytest

from tests.support.nodes.fleet import TOKEN, Fleet
from tests.support.web.browser_window import expect, window

pytestmark = [
    pytest.mark.browser,
    pytest.mark.cluster,
    pytest.mark.asyncio(loop_scope="session"),
]


async def typing(stack, browser, node):
    """Open a form on this node and fill it in."""
    watched = await stack.enter_async_context(window(browser, node.url))
    page = watched.page
    await watched.sign_in(token=TOKEN)
    await watched.go("/jobs/new")
    await page.get_by_label("Name", exact=True).fill(f"typed on {node.name}")
    await page.get_by_label("Script", exact=True).fill(f"echo {node.name}\n")
    return watched


async def save(page, node):
    await page.get_by_role("button", name="Save", exact=True).click()
    heading = page.get_by_role("heading", level=1)
    await expect(heading).to_have_text(f"typed on {node.name}")


async def test_every_page_shows_the_outage_recovers_and_saves_what_was_typed(browser, tmp_path):
    with Fleet(tmp_path, 3) as fleet:
        leader = fleet.leader()
        others = fleet.followers()
        async with contextlib.AsyncExitStack() as stack:
            windows = {n.name: await typing(stack, browser, n) for n in fleet.nodes}
            for node in others:
                windows[node.name].expect_status(503)
            leader.kill()
            dead = windows[leader.name]
            silent = dead.page.get_by_text(f"{leader.name} is not responding.")
            await asyncio.to_thread(fleet.leader)
            for node in others:
                pill = windows[node.name].page.locator(".pill")
                await expect(pill).to_have_text("1 problem")
            for node in others:
                await save(windows[node.name].page, node)

            await expect(silent).to_be_visible()
            for node in others:
                await expect(dead.page.get_by_role("link", name=node.name)).to_be_visible()
            await dead.page.get_by_role("button", name="Save", exact=True).click()
            await expect(dead.page.get_by_label("Script", exact=True)).to_have_value(
                f"echo {leader.name}\n"
            )
            leader.start()
            await asyncio.to_thread(fleet.wait_ready, 90)
            await expect(silent).to_be_hidden()
            await save(dead.page, leader)
            dead.forgive("ERR_CONNECTION", "Failed to load resource", "ERR_EMPTY", "ERR_INCOMPLETE")
        jobs = fleet.nodes[0].get("/api/v1/jobs")["items"]
        assert {job["name"] for job in jobs} == {f"typed on n{n}" for n in (1, 2, 3)}
