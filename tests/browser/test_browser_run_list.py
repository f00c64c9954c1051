"""The run list's rows and filters, and the choices of a mute."""

import pytest

from tests.support.web.browser_window import expect

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]
PHONE = {"width": 390, "height": 844}


async def test_a_click_anywhere_in_a_row_or_the_keyboard_opens_the_run(desk_window, backend):
    page, run = desk_window.page, backend.run_ids["failed"]
    await desk_window.go("/runs?job=crm-sync&state=failed")
    line = await page.get_by_text("error: disk full").bounding_box()
    await page.mouse.click(line["x"] + 5, line["y"] + 5)
    await expect(page).to_have_url(f"{backend.base}/runs/{run}")

    await desk_window.go("/runs?job=crm-sync&state=failed")
    await expect(page.locator("html[data-ready]")).to_be_attached()
    await page.keyboard.press("j")
    await page.keyboard.press("Enter")
    await expect(page).to_have_url(f"{backend.base}/runs/{run}")


async def test_a_rare_filter_stays_visible_while_it_is_in_use(desk_window, backend):
    page = desk_window.page
    node, reason = page.get_by_label("Node", exact=True), page.get_by_label("Reason")
    await desk_window.go("/runs")
    await expect(page.locator("html[data-ready]")).to_be_attached()
    await expect(node).to_be_hidden()
    await page.get_by_label("More filters").click()
    await node.select_option("n1")
    await expect(page).to_have_url(f"{backend.base}/runs?node=n1")
    logs = page.get_by_role("main").get_by_role("link", name="Search logs")
    await expect(logs).to_have_attribute("href", "/logs?node=n1")
    await page.get_by_label("More filters").click()
    await expect(reason).to_be_hidden()
    await expect(node).to_be_visible()


async def test_a_phone_shows_a_run_and_its_kill_button_on_the_first_screen(desk_window):
    page = desk_window.page
    await page.set_viewport_size(PHONE)
    await desk_window.go("/runs?state=running")
    kill = page.get_by_role("button", name="Kill: by hand")
    await expect(kill).to_be_in_viewport(ratio=1)
    await kill.click()
    await expect(page.get_by_role("dialog", name="Kill this run of by hand?")).to_be_visible()


async def test_a_search_in_one_run_offers_wider_scopes(desk_window, backend):
    await desk_window.go(f"/logs?q=disk&run={backend.run_ids['failed']}")
    await desk_window.page.get_by_role("link", name="All runs of crm-sync").click()
    await expect(desk_window.page.get_by_label("Job", exact=True)).to_have_value("crm-sync")


async def test_the_end_fields_of_a_mute_appear_when_they_are_chosen(desk_window):
    page = desk_window.page
    duration = page.get_by_label("Or duration", exact=True)
    await desk_window.go("/jobs/crm-sync/mute")
    await expect(duration).to_be_hidden()
    await page.get_by_label("End time or other duration").check()
    await duration.fill("3 days")
    await page.get_by_role("button", name="Mute", exact=True).click()
    await expect(page.get_by_text("Muted crm-sync until")).to_be_visible()


async def test_the_link_that_covers_a_row_covers_only_that_row(desk_tab):
    await desk_tab.go("/runs")
    assert await desk_tab.run(
        """[...document.querySelectorAll('.runs tbody tr')].slice(0, 3).every((row) => {
          const cell = row.querySelector('td.clip').getBoundingClientRect();
          const hit = document.elementFromPoint(cell.x + 20, cell.y + 20);
          return hit === row.querySelector('.mark a');
        })"""
    )
