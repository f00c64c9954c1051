"""Make the pictures of the README and the docs: a demo cluster, seen by a real Chromium.

A few more jobs catch up with the last twelve hours first, so that the pictures show a working day: each run
in them took place.

.venv/bin/python docs/screenshots/make.py
"""

import asyncio
import os
import re
import shutil
import signal
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

from playwright.async_api import Browser, Page, async_playwright
from yarl import URL

from croncord.client.connection import Connection
from croncord.client.http import Client
from croncord.features.backfills.operations import START_BACKFILL, BackfillBody, BackfillStart
from croncord.operations.jobs import PUT_JOB, JobUpdate

HERE = Path(__file__).parent
FLAGS = [
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
]
SIZE = {"width": 1280, "height": 800}
PAGES = {
    "overview": "/",
    "jobs": "/jobs",
    "new-job": "/jobs/new",
    "job": "/jobs/thumbnails",
    "runs": "/runs",
    "logs": "/logs?q=fence",
    "drill": "/cluster/drill",
    "day": "/day",
    "nodes": "/nodes",
    "cluster": "/cluster",
}
WARM_UP_SECONDS = 100
"""So that there are finished, failed and running runs to see."""
FAILS_LATELY = """\
age=$(($(date +%s) - $(date -d "$CRONCORD_NOMINAL_TIME" +%s)))
if [ $age -lt 9000 ]; then echo "disk full on /data" >&2; exit 1; fi
echo 412 contacts read
"""
JOBS = {
    "thumbnails": (
        "*/15 * * * *",
        "sleep 0.$((RANDOM % 9)); echo $((RANDOM % 400)) thumbnails generated\n",
    ),
    "invoice-export": ("*/20 * * * *", "echo $((RANDOM % 90)) invoices exported\n"),
    "crm-sync": ("7 * * * *", FAILS_LATELY),
    "warehouse-backup": ("0 */6 * * *", "echo saved\n"),
}


async def main() -> None:
    demo = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "croncord", "demo"), stdout=asyncio.subprocess.PIPE
    )
    try:
        (link,) = await _next(demo, rb"(http\S+/login\?token=\S+)")
        await _fill(await _next(demo, rb"CRONCORD_URL=(\S+) CRONCORD_TOKEN=(\S+)"))
        await asyncio.sleep(WARM_UP_SECONDS)
        async with async_playwright() as playwright:
            chromium = os.environ.get("CRONCORD_CHROMIUM") or shutil.which("chromium")
            browser = await playwright.chromium.launch(executable_path=chromium, args=FLAGS)
            await _shoot(browser, link)
            await browser.close()
    finally:
        demo.send_signal(signal.SIGINT)
        await demo.wait()


async def _next(demo: asyncio.subprocess.Process, pattern: bytes) -> list[str]:
    """Return the groups of the first line of the demo that matches."""
    assert demo.stdout is not None
    async for line in demo.stdout:
        found = re.search(pattern, line)
        if found:
            return [group.decode() for group in found.groups()]
    raise SystemExit("the demo did not start")


async def _fill(access: list[str]) -> None:
    """Create the jobs and backfill their last twelve hours."""
    until = datetime.now(UTC).replace(microsecond=0)
    backfill = BackfillBody(since=until - timedelta(hours=12), until=until, max_parallel=2)
    async with Client(Connection(urls=(URL(access[0]),), token=access[1])) as client:
        for name, (schedule, script) in JOBS.items():
            job = {"schedule": schedule, "script": script, "tags": ["shop"]}
            await client.call(PUT_JOB, JobUpdate(job=name, body=job))
            await client.call(START_BACKFILL, BackfillStart(job=name, body=backfill))


async def _shoot(browser: Browser, link: str) -> None:
    address = link.partition("/login")[0]
    context = await browser.new_context(viewport=SIZE, reduced_motion="reduce", locale="en-GB")
    page = await context.new_page()
    await page.goto(link)
    await page.get_by_role("button", name="Sign in").click()
    await page.wait_for_load_state()
    for name, path in PAGES.items():
        await _picture(page, address + path, HERE / f"{name}.png")
    await page.goto(f"{address}/runs?job=slow-import")
    await page.locator("tr:not(:has-text('Skipped')) a[href^='/runs/']").first.click()
    await page.wait_for_load_state()
    await _picture(page, page.url, HERE / "run.png")
    await page.get_by_role("link", name="Why?").click()
    await page.wait_for_load_state()
    await page.screenshot(path=HERE / "why.png")
    await page.goto(f"{address}/jobs/heartbeat/edit")
    await page.get_by_label("Schedule", exact=True).fill("*/10 * * * *")
    await page.get_by_role("button", name="Review changes").click()
    await page.wait_for_load_state()
    await page.screenshot(path=HERE / "review.png")
    await page.goto(address)
    await page.keyboard.press("Control+k")
    await page.wait_for_timeout(800)
    await page.screenshot(path=HERE / "palette.png")
    await page.emulate_media(color_scheme="dark")
    await _picture(page, address + "/", HERE / "overview-dark.png")
    await context.close()


async def _picture(page: Page, address: str, file: Path) -> None:
    await page.goto(address)
    await page.wait_for_timeout(800)
    await page.screenshot(path=file)


if __name__ == "__main__":
    asyncio.run(main())
