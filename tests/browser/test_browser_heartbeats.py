"""A heartbeat job from the form to its first failure."""

import pytest

from tests.support.web.browser_window import expect
from tests.support.web.job_form import add_setting

pytestmark = [pytest.mark.browser, pytest.mark.full, pytest.mark.asyncio(loop_scope="session")]


async def test_the_form_returns_a_ping_url_and_no_page_offers_a_run(desk_window, backend):
    page = desk_window.page
    await desk_window.go("/jobs/new")
    await page.get_by_label("Name", exact=True).fill("dump")
    await page.locator("#f-script").fill("echo hidden")
    await add_setting(page, "Heartbeat job")
    await page.get_by_label("Heartbeat job: it runs elsewhere").check()
    await page.get_by_role("combobox", name="Add a setting").click()
    await expect(page.get_by_role("option", name="Owner")).to_be_visible()
    await expect(page.get_by_role("option", name="Locks")).to_have_count(0)
    await page.keyboard.press("Escape")
    for hidden in ("#f-script", "#f-run-on", "#f-retries-count", "[data-test-run]"):
        await expect(page.locator(hidden)).to_be_hidden()
    await page.get_by_label("Late alert after").fill("26h")
    await page.get_by_role("button", name="Save", exact=True).click()
    url = await page.locator("#secret").inner_text()
    spec = backend.replica.state.job_named("dump").spec
    assert (spec.script, spec.schedule, spec.expect_within_seconds) == ("", ("@manual",), 93600)

    assert await page.evaluate("async (url) => (await fetch(url)).status", f"{url}/3") == 200
    await page.get_by_role("link", name="Go to the job").click()
    await expect(page.get_by_text("Ping due")).to_be_visible()
    await expect(page.get_by_text("Run now")).to_have_count(0)
    await expect(page.get_by_text("Rerun")).to_have_count(0)
    status = page.get_by_role("region", name="Status")
    await status.get_by_role("link", name="Details").click()
    await page.wait_for_url("**/runs/*")
    await expect(status).to_contain_text("Exit code 3")
    await expect(page.get_by_text("Rerun")).to_have_count(0)


async def test_a_heartbeat_ticks_its_alert_which_can_be_turned_off_again(desk_window, backend):
    page = desk_window.page
    await desk_window.go("/jobs/new")
    await page.get_by_label("Name", exact=True).fill("dump")
    await page.get_by_text("Change", exact=True).click()
    late = page.get_by_label("Late", exact=True)
    await late.uncheck()
    await add_setting(page, "Heartbeat job")
    await page.get_by_label("Heartbeat job: it runs elsewhere").check()
    await expect(late).to_be_checked()
    await late.uncheck()
    await page.get_by_role("button", name="Save", exact=True).click()
    await expect(page.locator("#secret")).to_be_visible()
    events = backend.replica.state.job_named("dump").spec.notify.on
    assert events == ("failure", "recovery", "missed", "lost", "too_long")
