"""A bulk deletion by mistake is undone with one click, also after the leader has died."""

import asyncio

import pytest

from tests.support.nodes.fleet import TOKEN, Fleet, wait_for
from tests.support.web.browser_window import expect, window

pytestmark = [
    pytest.mark.browser,
    pytest.mark.cluster,
    pytest.mark.asyncio(loop_scope="session"),
]

NAMES = [f"job-{number:02}" for number in range(40)]
PAUSED = NAMES[1:10:2]


def create_jobs(node, folder):
    """Create jobs that succeed once `folder` exists. The last ten depend on others."""
    jobs = [
        {"name": name, "script": f"touch {folder}/{name}\n", "paused": name in PAUSED}
        | ({"schedule": "@every 5s"} if number < 30 else {"after": [{"job": NAMES[number - 10]}]})
        for number, name in enumerate(NAMES)
    ]
    node.post("/api/v1/jobs:apply", {"jobs": jobs})


def identities(node):
    jobs = node.get("/api/v1/jobs?scripts=true")["items"]
    return {it["id"]: (it["name"], it["version"], it["paused"], it["script"]) for it in jobs}


async def test_forty_deleted_jobs_are_restored_after_a_leader_change(browser, tmp_path):
    marks = tmp_path / "marks"
    with Fleet(tmp_path, 3) as fleet:
        leader, (node, other) = fleet.leader(), fleet.followers()
        async with window(browser, node.url) as watched:
            page = watched.page
            await watched.sign_in(token=TOKEN)
            create_jobs(node, marks)
            before = identities(node)
            await watched.go("/jobs")
            await page.get_by_label("Select all").check()
            await page.get_by_role("button", name="Delete…").click()
            await page.get_by_label("Type 40").fill("40")
            await page.get_by_role("button", name="Delete 40 jobs").click()
            await expect(page.get_by_text("40 jobs were deleted.")).to_be_visible()
            assert identities(other) == {}
            await asyncio.to_thread(wait_for, lambda: not running(node), what="the last runs")

            watched.expect_status(503)
            leader.kill()
            await asyncio.to_thread(fleet.leader)
            await expect(page.locator(".pill")).to_have_text("1 problem")
            marks.mkdir()
            await page.get_by_role("button", name="Undo").click()
            await expect(page.get_by_text("40 jobs were restored.")).to_be_visible()

        assert identities(other) == before
        expected = {*NAMES} - {*PAUSED}
        wait_for(lambda: {it.name for it in marks.iterdir()} >= expected, what="the scripts")
        assert {it.name for it in marks.iterdir()} == expected


def running(node):
    return node.get("/api/v1/runs?state=running")["items"]
