"""The main path through the GUI, in Chromium against a real node."""

import re

import pytest

from tests.support.web.browser_window import expect, window

pytestmark = [pytest.mark.browser, pytest.mark.smoke, pytest.mark.asyncio(loop_scope="session")]

PASSWORD = "correct horse battery"
SCHEDULE = "30 2 29 2 *"
"""On 29 February only, so that the test starts every run itself."""


def button(scope, name):
    return scope.get_by_role("button", name=name, exact=True)


async def confirm(page, name):
    await button(page, name).click()
    await button(page.get_by_role("dialog"), name).click()


async def test_user_creates_runs_kills_and_deletes_a_job(browser, node, tmp_path):
    node.post("/api/v1/users", {"name": "grace", "role": "admin", "password": PASSWORD})
    hold = tmp_path / "hold"
    script = f"echo $((6 * 7)) rows\nif [ -e {hold} ]; then echo holding; sleep 300; fi\n"
    async with window(browser, node.url) as watched:  # fails on errors in the console
        page = watched.page
        heading, log = page.get_by_role("heading", level=1), page.get_by_role("log")
        result, menu = page.locator(".badge.state"), page.get_by_role("navigation", name="Main")

        await watched.go("/jobs")
        await page.get_by_label("Username", exact=True).fill("grace")
        await page.get_by_label("Password", exact=True).fill(PASSWORD)
        await button(page, "Sign in").click()

        await button(page, "New job").click()
        await page.get_by_label("Name", exact=True).fill("report")
        await page.get_by_label("Schedule", exact=True).fill(SCHEDULE)
        await page.get_by_label("Script", exact=True).fill(script)
        await button(page, "Save").click()
        await expect(heading).to_have_text("report")
        job = node.get("/api/v1/jobs/report")
        assert (job["schedule"], job["script"]) == (SCHEDULE, script)

        await button(page, "Run now").click()
        await expect(page).to_have_url(re.compile("/runs/"))
        await expect(log).to_contain_text("42 rows")
        await expect(result).to_have_text("Succeeded")

        hold.touch()
        await page.get_by_role("link", name="report").click()
        await button(page, "Run now").click()
        await expect(log).to_contain_text("holding")
        await expect(result).to_have_text("Running")
        await confirm(page, "Kill")
        await expect(result).to_have_text("Killed")

        await menu.get_by_role("link", name="Nodes").click()
        row = page.locator(f"#node-{node.name}")
        await expect(row.get_by_role("img", name="Up")).to_be_visible()

        await menu.get_by_role("link", name="Jobs").click()
        await page.get_by_role("link", name="report", exact=True).click()
        watched.expect_status(404)  # the job's page may refresh once more while it is left
        await button(page, "More actions").click()
        await page.get_by_role("link", name="Delete…").click()
        await button(page, "Delete").click()
        await expect(page.get_by_text("Job report deleted.")).to_be_visible()
    assert node.call("GET", "/api/v1/jobs/report").status == 404
