"""Importing a crontab in the browser: by keyboard alone, from a file, some of its jobs."""

import pytest

from tests.support.web.browser_window import expect
from tests.support.web.page_steps import player

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

LINES = "30 2 * * * /opt/backup.sh / 5 4 * * 1 /opt/report.sh / 99 4 * * * /opt/never.sh"


async def test_jobs_of_a_file_are_chosen_and_made_by_keyboard(browser):
    async with player(browser) as person:
        await person.play(f"/jobs/import | upload Or upload a file: {LINES} | fill User: ada")
        page = person.page
        await page.get_by_role("button", name="Preview").press("Enter")
        await expect(page.get_by_text("Crontab of ada")).to_be_visible()
        await expect(page.get_by_text("At 02:30 every day")).to_be_visible()
        await expect(page.get_by_text("is not between 0 and 59")).to_be_visible()
        await page.get_by_role("checkbox", name="plain.sh-report").press("Space")
        await page.get_by_role("button", name="Import selected jobs").press("Enter")
        await expect(page.get_by_role("heading", name="1 job was imported")).to_be_visible()
        jobs = person.backend.replica.state.jobs.values()
        assert [(job.name, job.spec.user) for job in jobs] == [("plain.sh-backup", "ada")]
