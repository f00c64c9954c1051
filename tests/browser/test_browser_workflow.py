"""A nightly flow of eight jobs on three real nodes: a part fails, and somebody mends the night on a phone."""

from collections import Counter

import pytest

from tests.support.nodes.fleet import TOKEN, Fleet, wait_for
from tests.support.web.browser_window import expect, window

pytestmark = [
    pytest.mark.browser,
    pytest.mark.cluster,
    pytest.mark.asyncio(loop_scope="session"),
]

PHONE = {"viewport": {"width": 390, "height": 844}, "has_touch": True}
REPORT = 'echo "rows from $REGION" > "$CRONCORD_FILES/report.csv"'
JOBS = (
    ("extract", "echo ::output day=monday", {"schedule": "@manual"}),
    ("orders", "echo $CRONCORD_OUTPUT_day", {"after": ["extract"]}),
    ("stock", "echo $CRONCORD_OUTPUT_day", {"after": ["extract"]}),
    ("order-sums", "true", {"after": ["orders"]}),
    (
        "stock-sums",
        'case "$REGION" in eu) ;; *) echo "no region $REGION"; exit 3;; esac\n' + REPORT,
        {"after": ["stock"], "parameters": [{"name": "REGION", "default": "mars"}]},
    ),
    ("report", "true", {"after": ["order-sums", "stock-sums"], "after_mode": "all"}),
    ("mail", "true", {"after": ["report"]}),
    ("archive", "true", {"after": ["report"]}),
)


async def test_a_night_that_stopped_is_mended_from_the_page(browser, tmp_path):
    with Fleet(tmp_path, 3) as fleet:
        node = fleet.followers()[0]
        for name, script, fields in JOBS:
            after = [{"job": job} for job in fields.get("after", ())]
            node.post("/api/v1/jobs", {"name": name, "script": script, **fields, "after": after})
        first = node.post("/api/v1/jobs/extract/run")["id"]
        wait_for(
            lambda: node.get(f"/api/v1/flows/{first}")["state"] == "failed", 60, "the flow to end"
        )
        async with window(browser, node.url, **PHONE) as watched:
            page = watched.page
            await watched.sign_in(token=TOKEN)
            await watched.go("/")
            attention = page.get_by_role("region", name="Problems")
            await expect(attention).to_contain_text("no region mars")
            await attention.get_by_role("link", name="stock-sums failed").click()
            await page.get_by_role("link", name="Logs", exact=True).click()
            await page.get_by_role("link", name="Workflow", exact=True).click()
            await expect(
                page.get_by_role("group", name="report, after order-sums and stock-sums")
            ).to_contain_text("Skipped")
            await page.get_by_role("link", name="Rerun with other values…").click()
            await page.get_by_label("REGION").fill("eu")
            await page.get_by_role("button", name="Rerun").click()
            main = page.locator("main")
            await expect(main).to_contain_text("8 of 8 steps succeeded")
            mended = page.get_by_role("group", name="stock-sums, after stock")
            await mended.get_by_role("link", name="Succeeded").click()
            async with page.expect_download() as download:
                await page.get_by_role("link", name="report.csv").click()
            report = await (await download.value).path()
            assert report.read_text() == "rows from eu\n"
        runs = node.get("/api/v1/runs?limit=100")["items"]
    ended = Counter((run["job"], run["state"]) for run in runs)
    skipped = [(name, "skipped") for name in ("report", "mail", "archive")]
    once = [(name, "succeeded") for name, *_ in JOBS]
    assert ended == Counter([*once, ("stock-sums", "failed"), *skipped])
