"""The first screen of a job's and a run's page, and the actions of their status card."""

import re

import pytest

from tests.support.web.browser_window import expect

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

on_both_screens = pytest.mark.parametrize(
    "desk_window",
    [{"viewport": {"width": 1280, "height": 800}}, {"viewport": {"width": 390, "height": 844}}],
    ids=["desk", "phone"],
    indirect=True,
)


def card(page):
    return page.get_by_role("region", name="Status")


def button(within, name):
    return within.get_by_role("button", name=re.compile(f"^{name}(:|$)"))


async def on_first_screen(*locators):
    for it in locators:
        await expect(it).to_be_in_viewport(ratio=1)


def latest_runs(page, count):
    rows = page.get_by_role("region", name="Runs").locator("tbody tr")
    return [rows.nth(place) for place in range(count)]


@on_both_screens
async def test_a_failed_job_shows_its_error_rerun_and_latest_runs(desk_window, backend):
    page = desk_window.page
    for _ in range(2):
        run = await backend.run("crm-sync")
        await backend.launch(run.id)
        await backend.finish(run.id, "failed", excerpt="reading\nsorting\nerror: disk full\n")
    await desk_window.go("/jobs/crm-sync")
    await on_first_screen(
        page.locator(".badge.state", has_text="Failed"),
        card(page).get_by_text("error: disk full"),
        button(card(page), "Rerun"),
        *latest_runs(page, 3),
    )


@on_both_screens
async def test_a_running_job_shows_its_log_kill_and_latest_runs(desk_window, backend):
    page = desk_window.page
    await backend.ran("by hand")
    await desk_window.go("/jobs/by%20hand")
    await on_first_screen(
        page.locator(".badge.state", has_text="Running"),
        card(page).get_by_text("line 2"),
        button(card(page), "Kill"),
        *latest_runs(page, 2),
    )
    await button(card(page), "Kill").click()
    await button(page.get_by_role("dialog"), "Kill").click()
    await expect(card(page)).to_contain_text("Kill requested")


@on_both_screens
async def test_the_log_of_a_failed_run_begins_on_the_first_screen(desk_window, backend):
    page = desk_window.page
    await desk_window.go(f"/runs/{backend.run_ids['failed']}")
    await on_first_screen(button(card(page), "Rerun"), page.get_by_role("log").locator("#L1"))


async def test_the_card_acknowledges_mutes_and_follows_a_rerun(desk_window, backend):
    page = desk_window.page
    await backend.job("load")
    await backend.ran("load", state="failed")
    await desk_window.go("/jobs/load")
    await button(card(page), "Mute").click()
    await button(page, "2 hours").click()
    await expect(page.locator(".about")).to_contain_text("Muted until")
    await button(card(page), "Acknowledge").click()
    await button(page.get_by_role("dialog"), "Silence for 1 day").click()
    await expect(card(page)).to_contain_text("Acknowledged by ada")
    await button(card(page), "Rerun").click()
    await button(page.get_by_role("dialog"), "Rerun").click()
    await expect(card(page)).to_contain_text("It is being rerun.")
    (rerun,) = backend.replica.state.runs_of_job(backend.replica.state.job_named("load").id)
    await backend.launch(rerun.id)
    await backend.finish(rerun.id)
    await expect(page.locator(".badge.state")).to_have_text("Succeeded")
    await expect(card(page)).to_have_count(0)
