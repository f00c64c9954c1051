"""Hundreds of nodes in a browser: counted, found while typing, and there again after *Back*."""

import pytest

from tests.support.backend.many_nodes import crowd_of_nodes
from tests.support.web.browser_window import expect
from tests.support.web.page_accessibility import faults_in
from tests.support.web.page_steps import player

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


async def test_a_rack_is_found_among_five_hundred_nodes_and_back_leads_to_the_racks(browser):
    async with player(browser) as person:
        page = person.page
        crowd_of_nodes(person.backend, 500)
        await person.play("/nodes")
        assert await faults_in(page) == []
        await page.get_by_label("Group by").select_option("Group by rack")
        racks = page.get_by_role("table", name="Groups of nodes")
        await expect(racks.get_by_role("link")).to_have_count(14)
        assert await faults_in(page) == []
        await racks.get_by_role("link", name="r03").click()
        await expect(page.get_by_text("40 nodes match")).to_be_visible()
        await page.get_by_label("Search nodes").press_sequentially("web-12")
        await expect(page.get_by_text("10 nodes match")).to_be_visible()
        await page.go_back()
        await expect(racks.get_by_role("link")).to_have_count(14)
        await expect(page.get_by_label("Group by")).to_have_value("label:rack")
        await page.go_forward()
        await expect(page.get_by_text("10 nodes match")).to_be_visible()
        await expect(page.get_by_label("Search nodes")).to_have_value("web-12")


async def test_the_command_for_a_replacement_has_the_former_role(browser):
    async with player(browser) as person:
        page = person.page
        crowd_of_nodes(person.backend, 1, role="worker")
        name = "web-000.fra.shop.example"
        await person.play("/cluster/join-token")
        await page.get_by_label("Name of the failed or removed node").fill(name)
        await page.get_by_role("button", name="Show command to replace it").click()
        await expect(page.get_by_text(f"The token replaces {name}, a worker")).to_be_visible()
        await expect(page.get_by_text("--role worker").first).to_be_visible()
        assert await faults_in(page) == []
