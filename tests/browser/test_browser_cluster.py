"""Three real nodes and a browser while the leader dies, and then the majority."""

import asyncio
import re

import pytest

from tests.support.nodes.fleet import TOKEN, Fleet, wait_for
from tests.support.web.browser_window import expect, window

pytestmark = [
    pytest.mark.browser,
    pytest.mark.cluster,
    pytest.mark.asyncio(loop_scope="session"),
]


async def test_a_form_outlives_the_leader_and_the_quorum(browser, tmp_path):
    with Fleet(tmp_path, 3) as fleet:
        leader = fleet.leader()
        here, other = fleet.followers()
        async with window(browser, here.url) as watched:
            watched.expect_status(503)
            page = watched.page
            await watched.sign_in(token=TOKEN)
            await watched.go("/cluster")
            leading = page.locator("tr:has(.leader) .name")
            await expect(leading).to_have_text(leader.name)

            leader.kill()
            await expect(leading).to_have_text(re.compile(f"{here.name}|{other.name}"))
            await expect(page.locator("#quorum")).to_contain_text("cannot tolerate a node failure")
            await watched.go("/nodes")
            row = page.locator(f"#node-{leader.name}")
            await expect(row).to_contain_text("Down")

            await watched.go("/jobs/new")
            await page.get_by_label("Name", exact=True).fill("typed before the fall")
            await page.get_by_label("Script", exact=True).fill("echo still here\n")
            other.kill()
            banner = page.get_by_text("No leader since")
            await expect(banner).to_be_visible()
            await page.get_by_role("button", name="Save", exact=True).click()
            await expect(page.get_by_role("alert")).to_contain_text("Your input is preserved")
            await expect(page.get_by_label("Name", exact=True)).to_have_value(
                "typed before the fall"
            )
            await expect(page.get_by_label("Script", exact=True)).to_have_value("echo still here\n")

            other.start()
            await expect(banner).to_be_hidden()
            await page.get_by_role("button", name="Try again").click()
            await expect(page.get_by_role("heading", level=1)).to_have_text("typed before the fall")


async def test_a_drill_transfers_leadership_and_accounts_for_every_scheduled_run(browser, tmp_path):
    with Fleet(tmp_path, 3) as fleet:
        leader, here = fleet.leader(), fleet.followers()[0]
        async with window(browser, here.url) as watched:
            page = watched.page
            await watched.sign_in(token=TOKEN)
            await watched.go("/jobs/new")
            await page.get_by_label("Name", exact=True).fill("steady")
            await page.get_by_label("Schedule", exact=True).fill("@every 2s")
            await page.get_by_label("Script", exact=True).fill("true\n")
            await page.get_by_role("button", name="Save", exact=True).click()
            await expect(page.get_by_role("heading", level=1)).to_have_text("steady")
            await watched.go("/cluster/drill")
            await page.get_by_role("button", name="Transfer").click()
            await page.get_by_role("dialog").get_by_role("button", name="Transfer").click()
            head = page.locator(".head")
            await expect(head).to_contain_text(f"Leadership moved from {leader.name}")
            rows = page.locator("tbody tr")
            await expect(rows.nth(3)).to_be_visible()
            await expect(rows.first).not_to_contain_text(f"node {leader.name},")
            await expect(page.locator(".finding")).to_contain_text(
                "0 duplicated, 0 jobs behind schedule"
            )


async def test_a_frozen_leader_is_replaced_and_returns_and_every_scheduled_time_has_one_record(
    browser, tmp_path
):
    with Fleet(tmp_path, 3) as fleet:
        leader, here = fleet.leader(), fleet.followers()[0]
        body = {"name": "steady", "schedule": "@every 2s", "script": "true\n"}
        here.post("/api/v1/jobs", body)
        async with window(browser, here.url) as watched:
            page = watched.page
            await watched.sign_in(token=TOKEN)
            await watched.go("/cluster/drill")
            await page.get_by_role("button", name="Freeze").click()
            dialog = page.get_by_role("dialog")
            await expect(dialog.get_by_label("Node")).to_have_value(leader.name)
            await dialog.get_by_label("Duration").select_option("10")
            await dialog.get_by_role("button", name="Freeze").click()
            head = page.locator(".head")
            await expect(head).to_contain_text(f"{leader.name} was frozen for 10 s.")
            said = f"Leadership moved from {leader.name}"
            await expect(head).to_contain_text(said)
            await asyncio.to_thread(
                wait_for,
                lambda: "failover drill has finished" in leader.log.read_text(),
                90,
                "its return",
            )
            row = page.locator(f"#node-{leader.name}")
            await watched.go("/nodes")
            await expect(row.get_by_role("img", name="Up")).to_be_visible()
            await page.go_back()
            await expect(page.locator("tbody tr").nth(3)).to_be_visible()
            await expect(page.locator(".finding")).to_contain_text(
                "0 duplicated, 0 jobs behind schedule"
            )
            assert "for 10 s in a failover drill requested by" in leader.log.read_text()
