"""Repairs in the browser after an earlier repair did not help, checked by what real scripts wrote."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.nodes.fleet import is_active, wait_for
from tests.support.web.browser_window import expect

pytestmark = [pytest.mark.browser, pytest.mark.full, pytest.mark.asyncio(loop_scope="session")]


def create_broken_job(node, folder, name, work, **fields):
    """Create a job that fails until `folder/fixed` exists, and then appends `work` to `folder/done`."""
    script = f'cd "{folder}"; cat fixed || exit 3; echo "{work}" >> done'
    node.post("/api/v1/jobs", {"name": name, "script": script, **fields})


def wait_for_runs(node, job, count):
    def have_ended():
        runs = node.get(f"/api/v1/runs?job={job}")["items"]
        return len(runs) == count and not any(map(is_active, runs))

    wait_for(have_ended, what=f"{count} finished runs of {job}")


def done_work(node, folder, job):
    """Wait until the job has no open failure, and return what its script wrote."""
    wait_for(lambda: not node.get(f"/api/v1/failures?job={job}")["items"], what=f"repair of {job}")
    return sorted((folder / "done").read_text().split())


async def run_again(tab, run):
    await tab.go(f"/runs/{run}")
    await tab.page.get_by_role("button", name="Rerun", exact=True).click()
    await expect(tab.page.get_by_text("New run created.")).to_be_visible()


async def rerun_all(tab):
    await tab.go("/")
    await tab.page.get_by_role("button", name=re.compile(r"^Rerun \d")).click()
    async with tab.page.expect_navigation():
        await tab.page.get_by_role("dialog").get_by_role("button", name="Rerun").click()


async def test_rerun_all_runs_each_job_once_after_failed_reruns(node, node_window, tmp_path):
    for job in ("backup", "report"):
        create_broken_job(node, tmp_path, job, job, schedule="@manual")
        run = node.post(f"/api/v1/jobs/{job}/run")["id"]
        wait_for_runs(node, job, 1)
        await run_again(node_window, run)
        wait_for_runs(node, job, 2)

    (tmp_path / "fixed").touch()
    await rerun_all(node_window)
    wait_for_runs(node, "backup", 3)
    assert done_work(node, tmp_path, "report") == ["backup", "report"]


async def test_step_can_be_retried_after_upstream_had_nothing_to_do(node, node_window, tmp_path):
    (tmp_path / "input").touch()
    script = f'rm "{tmp_path}/input" || exit 99; echo ::output day=monday'
    fields = {"schedule": "@manual", "exit_codes": {"nothing": [99]}}
    node.post("/api/v1/jobs", {"name": "extract", "script": script, **fields})
    create_broken_job(node, tmp_path, "load", "$CRONCORD_OUTPUT_day", after=[{"job": "extract"}])
    run = node.post("/api/v1/jobs/extract/run")["id"]
    wait_for_runs(node, "load", 1)
    await run_again(node_window, run)
    wait_for_runs(node, "extract", 2)

    await node_window.go(f"/flows/{run}")
    main = node_window.page.locator("main")
    await expect(main).to_contain_text("1 of 2 steps succeeded, 1 with nothing to do")
    await expect(main).to_contain_text("Stopped at load")
    assert node.get(f"/api/v1/flows/{run}")["outcome"] == "failed"

    (tmp_path / "fixed").touch()
    await main.get_by_role("button", name="Rerun: load").first.click()
    await expect(main).to_contain_text("2 of 2 steps succeeded")
    assert done_work(node, tmp_path, "load") == ["monday"]


async def test_rerun_all_repairs_both_backfills_of_a_period(node, node_window, tmp_path):
    # The pause keeps a scheduled run from doing work at midnight.
    fields = {"schedule": "@daily", "timezone": "UTC", "paused": True}
    create_broken_job(node, tmp_path, "totals", "$CRONCORD_BUSINESS_DATE", **fields)
    today = datetime.now(UTC).date()
    first, second, end = (str(today - timedelta(days=days)) for days in (3, 2, 1))
    path = "/jobs/totals/backfill"
    for _ in range(2):
        node.post(f"/api/v1{path}", {"since": f"{first}T00:00:00Z", "until": f"{end}T00:00:00Z"})
        wait_for(lambda: not node.get(f"/api/v1{path}")["items"], what="the end of the backfill")
    await node_window.go(path)
    results = node_window.page.get_by_role("table", name="Finished backfills")
    await expect(results.get_by_role("row", name="Failed 0 succeeded, 2 failed")).to_have_count(2)

    (tmp_path / "fixed").touch()
    await rerun_all(node_window)
    assert done_work(node, tmp_path, "totals") == [first, second]
    await node_window.go(path)
    await expect(results.get_by_role("row", name="Succeeded 2 succeeded")).to_have_count(2)
