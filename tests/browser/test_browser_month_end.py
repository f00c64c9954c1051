"""A month-end report is set up and repaired in the browser, on three real nodes with a shifted clock.

Thursday, January 1, 2032 is a holiday, so the third business day is Tuesday, January 6.
"""

import time
from datetime import datetime

import pytest

from tests.support.nodes.fake_clocks import ClockFleet, needs_faketime
from tests.support.nodes.fleet import TOKEN, wait_for
from tests.support.web.browser_window import expect, window
from tests.support.web.job_form import add_setting

pytestmark = [pytest.mark.browser, pytest.mark.asyncio(loop_scope="session"), needs_faketime]


class MonthEndFleet(ClockFleet):
    now = "2032-01-05T04:00Z"

    def start_nodes(self):
        offset = round(datetime.fromisoformat(self.now).timestamp() - time.time())
        for node in self.nodes:
            self.set_clock(node, f"{offset:+}")
            self.start(node)

    def restart_at(self, now):
        for node in self.nodes:
            node.kill()
        self.now = now
        self.start_cluster()

    def expect_runs(self, job, *states):
        """Wait until the job's runs have these states, newest first, and return them."""

        def runs():
            return self.nodes[0].get(f"/api/v1/runs?job={job}")["items"]

        wait_for(lambda: [it["state"] for it in runs()] == [*states], what=f"{job}: {states}")
        return runs()


async def click(page, name):
    await page.get_by_role("button", name=name, exact=True).first.click()


async def begin_job(tab, name, schedule, script):
    await tab.go("/jobs/new")
    fields = {"Name": name, "Schedule": schedule, "Time zone": "UTC", "Script": script}
    for label, text in fields.items():
        await tab.page.locator("main").get_by_label(label, exact=True).fill(text)


async def save(page, name):
    await click(page, "Save")
    await expect(page.get_by_role("heading", level=1)).to_have_text(name)


async def define_jobs(tab, folder):
    page = tab.page
    await tab.go("/calendars/new")
    await page.get_by_label("Name", exact=True).fill("holidays")
    await page.get_by_label("Dates", exact=True).fill("01-01")
    await save(page, "holidays")
    record = f'echo $CRONCORD_JOB $CRONCORD_BUSINESS_DATE $(cat "${{CRONCORD_FILE:-/dev/null}}") >> {folder}/done'
    await begin_job(tab, "load-sales", "0 5 * * *", record)
    await save(page, "load-sales")
    await begin_job(tab, "load-costs", "10 5 B * *", f"test ! -e {folder}/broken && {record}")
    await save(page, "load-costs")

    await begin_job(tab, "report", "30 5 3B * *", record)
    await add_setting(page, "Business days")
    await page.locator("#in-use").get_by_label("holidays").check()
    await expect(page.locator("#preview time").first).to_have_attribute(
        "datetime", "2032-01-06T05:30:00.000Z"
    )
    await add_setting(page, "Wait for jobs or files")
    for number, name in enumerate(("load-sales", "load-costs"), 1):
        await click(page.get_by_role("group", name=f"Condition {number}", exact=True), name)
        await page.get_by_text(f"Add condition {number + 1}").click()
    condition = page.get_by_role("group", name="Condition 3", exact=True)
    await condition.get_by_label("Wait for").select_option("A file to arrive")
    await condition.get_by_label("Path").fill(f"{folder}/rates-{{date}}.csv")
    await condition.get_by_label("Unchanged for").fill("1s")
    await save(page, "report")


async def test_the_report_runs_once_for_its_date_after_a_failed_load_is_rerun(browser, tmp_path):
    with MonthEndFleet(tmp_path, 3) as fleet:
        async with window(browser, fleet.nodes[0].url) as tab:
            await tab.sign_in(token=TOKEN)
            await define_jobs(tab, tmp_path)

        (tmp_path / "rates-2032-01-05.csv").write_text("monday")
        fleet.restart_at("2032-01-05T05:31Z")
        fleet.expect_runs("load-sales", "succeeded")
        fleet.expect_runs("load-costs", "succeeded")

        (tmp_path / "broken").touch()
        fleet.restart_at("2032-01-06T05:29:55Z")
        fleet.expect_runs("load-sales", "succeeded", "succeeded")
        failed, _ = fleet.expect_runs("load-costs", "failed", "succeeded")
        (report,) = fleet.expect_runs("report", "pending")

        fleet.restart_at("2032-01-07T01:00Z")
        async with window(browser, fleet.nodes[1].url) as tab:
            page = tab.page
            await tab.sign_in(token=TOKEN)
            await tab.go(f"/runs/{report['id']}")
            await expect(page.locator("main")).to_contain_text("rates-2032-01-06.csv")
            (tmp_path / "rates-2032-01-06.csv").write_text("tuesday")
            (tmp_path / "broken").unlink()
            await page.locator(f'main a[href="/runs/{failed["id"]}"]').click()
            await click(page, "Rerun")
            fleet.expect_runs("report", "succeeded")
            await tab.go(f"/runs/{report['id']}")
            await expect(page.locator("main")).to_contain_text("Succeeded")
        assert fleet.nodes[2].get("/api/v1/jobs/report")["next_run"].startswith("2032-02-04T05:30")

    done = (tmp_path / "done").read_text().splitlines()
    assert sorted(done[:2]) == ["load-costs 2032-01-05", "load-sales 2032-01-05"]
    assert done[2:] == [
        "load-sales 2032-01-06",
        "load-costs 2032-01-06",
        "report 2032-01-06 tuesday",
    ]
