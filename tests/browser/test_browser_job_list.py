"""The job list with 500 jobs on a phone: the tag bar and bulk edit."""

import pytest

from tests.support.web.page_steps import player

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]


async def five_hundred_jobs(backend):
    for number in range(500):
        tag = "billing" if number < 40 else f"team-{number % 29}"
        await backend.job(f"{tag}-export-{number}", tags=[tag], schedule="30 2 * * *")


async def test_one_form_changes_the_timeout_of_40_jobs(browser):
    async with player(browser, five_hundred_jobs) as person:
        page = person.page
        await page.set_viewport_size({"width": 390, "height": 844})
        await person.play("/jobs")
        assert (await page.get_by_role("navigation", name="Tags").bounding_box())["height"] < 50
        sixth = await page.locator("tbody tr").nth(5).bounding_box()
        assert sixth["y"] + sixth["height"] < 844
        await person.play(
            "/jobs | press billing 40 | tick Select all 40 | press Edit… | fill Timeout: 10m"
            " | press Preview changes | see Timeout: none → 10 min"
            " | press Change 40 jobs | see 40 jobs were changed"
        )
        specs = [job.spec for job in person.backend.replica.state.jobs.values()]
        changed = [(it.tags, it.timeout_seconds) for it in specs if it.timeout_seconds]
        assert changed == [(("billing",), 600)] * 40
