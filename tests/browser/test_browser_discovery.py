"""Crontab lines are found, adopted and released in a browser, and their file is as before."""

from datetime import timedelta

import pytest

from tests.support.backend.cron_host import CronHost
from tests.support.backend.listed_hosts import finish_moves
from tests.support.web.browser_window import expect
from tests.support.web.page_steps import player

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session")]

LINES = ["17 3 1 1 * root report '<b>'", "18 3 1 1 * root sweep", "19 3 1 1 * root mirror"]
CRONTAB = "\n".join(LINES) + "\n"


async def finish_at_once(host):
    """Advance the host's clock to a second in which it changes crontabs, and let it work."""
    host.ahead += timedelta(seconds=(15 - host.now().second) % 60 + 60)
    await finish_moves(host.backend)


async def test_selected_entries_are_adopted_and_released(browser):
    async with player(browser) as person:
        backend, page = person.backend, person.page
        host = CronHost(backend, backend.path / "host")
        host.write(CRONTAB)
        await person.play(
            "/ | press Find cron jobs | see report '<b>' | tick report | tick sweep"
            " | press Adopt selected… | fill Tags: shop | press Adopt 2 entries"
            " | see 0 of 2 finished"
        )
        await expect(page.locator("html[data-ready]")).to_be_attached()
        assert host.read() == CRONTAB

        await finish_at_once(host)
        heading = page.get_by_role("heading", level=1)
        await expect(heading).to_have_text("2 entries adopted")
        assert [it for it in host.read().splitlines() if it[0] != "#"] == LINES[2:]
        jobs = backend.replica.state.jobs.values()
        assert [(it.spec.tags, it.spec.paused) for it in jobs] == [(("shop",), False)] * 2

        await page.reload()
        await page.get_by_role("link", name="Undo: release…").click()
        await page.get_by_role("button", name="Release 2 entries").click()
        await expect(heading).to_have_text("Releasing 2 entries")
        await finish_at_once(host)
        await expect(heading).to_have_text("2 entries released")
        assert host.read() == CRONTAB
        await page.get_by_role("link", name="app-sweep").click()
        await expect(page.get_by_text("the command runs twice")).to_be_visible()


async def test_a_difference_is_accepted_with_its_own_checkbox(browser):
    async with player(browser) as person:
        backend, page = person.backend, person.page
        host = CronHost(backend, backend.path / "host")
        host.write(f"#Ansible: sweep\n{LINES[1]}\n@reboot root ifup eth0\n")
        await person.play("/discover/adopt?host=n1 | see leave the line to cron")
        adopt = page.get_by_role("button", name="Adopt up to 2 entries")
        await adopt.click()
        await expect(page.locator("#error")).to_contain_text("Nothing was adopted")
        person.watched.forgive("status of 409")

        await page.get_by_label("Accept: managed").check()
        await adopt.click()
        await expect(page.get_by_text("differences were accepted: network")).to_be_visible()
        assert [it.name for it in backend.replica.state.jobs.values()] == ["app-sweep"]
