"""The job list: its density, the filters and the bulk actions."""

import pytest

from tests.support.backend.services import ADMIN
from tests.support.web.browser_window import expect
from tests.support.web.page_steps import player

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

WITHOUT_SCRIPTS = pytest.mark.parametrize(
    "desk_window", [{"java_script_enabled": False}], indirect=True
)
"""The layout needs none, and a live update would replace the rows while they are measured."""


async def five_hundred_jobs(backend):
    for number in range(500):
        tag = "billing" if number < 40 else f"team-{number % 29}"
        await backend.job(f"{tag}-export-{number}", tags=[tag], schedule="30 2 * * *")


async def test_one_form_changes_the_timeout_of_40_jobs(browser):
    async with player(browser, five_hundred_jobs) as person:
        page = person.page
        await page.set_viewport_size({"width": 390, "height": 844})
        await person.play("/jobs")
        assert (await page.locator(".toolbar").bounding_box())["height"] < 50
        sixth = await page.locator("tbody tr").nth(5).bounding_box()
        assert sixth["y"] + sixth["height"] < 844
        await person.play(
            "/jobs | press Tags | press billing 40 | tick Select all 40 | press Edit… | fill Timeout: 10m"
            " | press Preview changes | see Timeout: none → 10 min"
            " | press Change 40 jobs | see 40 jobs were changed"
        )
        specs = [job.spec for job in person.backend.replica.state.jobs.values()]
        changed = [(it.tags, it.timeout_seconds) for it in specs if it.timeout_seconds]
        assert changed == [(("billing",), 600)] * 40


@WITHOUT_SCRIPTS
async def test_thirteen_jobs_fit_on_a_laptop_screen(desk_window, backend):
    for number in range(12):
        tags = ["demo", "sales", f"team-{number % 4}"]
        await backend.job(f"month-end-close-{number}", tags=tags, schedule="*/15 * * * *")
        await backend.ran(f"month-end-close-{number}")
    page = desk_window.page
    await page.set_viewport_size({"width": 1440, "height": 900})
    await desk_window.go("/jobs")
    for name in ("Tags", "All"):
        await expect(page.get_by_role("button", name=name)).to_be_visible()
    rows = page.locator("tbody tr")
    await expect(rows.nth(12)).to_be_in_viewport(ratio=1)
    expression = rows.get_by_text("*/15 * * * *", exact=True).first
    await expect(expression).to_be_in_viewport(ratio=1)
    for width in (730, 1010):
        await page.set_viewport_size({"width": width, "height": 900})
        name = await page.get_by_role("link", name="month-end-close-0", exact=True).bounding_box()
        assert name["height"] < 30, "the other columns leave no room for the name"


@WITHOUT_SCRIPTS
async def test_bulk_buttons_appear_after_a_selection_and_move_no_row(desk_window):
    page = desk_window.page
    delete, box = (
        page.get_by_role("group", name="Bulk actions").get_by_role("button", name="Delete…"),
        page.get_by_label("by hand", exact=True),
    )
    box = box.and_(page.get_by_role("checkbox"))
    for width in (390, 800, 1440):
        await page.set_viewport_size({"width": width, "height": 900})
        await desk_window.go("/jobs")
        await expect(delete).to_be_hidden()
        before = await box.bounding_box()
        await box.press("Space")
        await expect(delete).to_be_in_viewport(ratio=1)
        assert await box.bounding_box() == before
    await delete.press("Enter")
    await expect(page.get_by_role("button", name="Delete 1 job")).to_be_visible()


@WITHOUT_SCRIPTS
async def test_row_menu_pauses_and_resumes_a_job_and_returns_to_the_filtered_list(desk_window):
    page = desk_window.page
    await desk_window.go("/jobs?q=crm")
    row, menu = page.locator("tbody tr"), page.get_by_role("button", name="More actions: crm-sync")
    await menu.click()
    await row.get_by_role("button", name="Pause…").click()
    await page.get_by_role("button", name="Pause", exact=True).click()
    await expect(row.get_by_role("img", name="Paused")).to_be_visible()
    await menu.click()
    await row.get_by_role("button", name="Resume").click()
    await expect(row.get_by_role("img", name="Paused")).to_be_hidden()
    assert page.url.endswith("/jobs?q=crm")


@WITHOUT_SCRIPTS
async def test_phone_shows_kill_and_can_select_jobs(desk_window):
    page = desk_window.page
    await page.set_viewport_size({"width": 360, "height": 844})
    await desk_window.go("/jobs?q=hand")
    await expect(page.get_by_role("button", name="Kill: by hand")).to_be_in_viewport(ratio=1)
    box = page.get_by_role("checkbox", name="by hand")
    await expect(box).to_have_css("opacity", "0")
    await page.get_by_label("Select", exact=True).check()
    await expect(box).to_have_css("opacity", "1")


async def test_live_updates_keep_the_selection_and_an_open_menu(desk_window, backend):
    page = desk_window.page
    await desk_window.go("/jobs")
    await expect(page.locator("html[data-ready]")).to_be_attached()
    await page.get_by_label("Search jobs").fill("crm")
    await expect(page.get_by_role("button", name="All 1", exact=True)).to_be_visible()
    row = page.locator("tbody tr")
    await row.get_by_role("checkbox").check()
    await row.get_by_role("button", name="More actions").click()
    await backend.services.jobs.patch(ADMIN, "crm-sync", {"tags": ["renamed"]})
    await expect(row).to_contain_text("renamed")
    await expect(row.get_by_role("checkbox")).to_be_checked()
    await expect(row.get_by_role("link", name="Edit")).to_be_visible()
