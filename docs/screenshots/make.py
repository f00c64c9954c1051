"""Take the screenshots of the README and the manual, from `croncord demo` in Chromium.

.venv/bin/python docs/screenshots/make.py
"""

import asyncio
import os
import re
import shutil
import signal
import sys
from pathlib import Path

from playwright.async_api import Browser, Page, async_playwright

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
WIDTH, HEIGHT = 1280, 800
PAGES = {
    "overview": "/",
    "jobs": "/jobs",
    "job": "/jobs/extract-stock",
    "discover": "/discover",
    "logs": "/logs?q=failed+to+connect",
    "schedule": "/schedule",
    "settings": "/settings/notifications/channels?kind=slack",
}


async def main() -> None:
    demo = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "croncord", "demo"), stdout=asyncio.subprocess.PIPE
    )
    try:
        link = await _sign_in_link(demo)
        async with async_playwright() as playwright:
            chromium = os.environ.get("CRONCORD_CHROMIUM") or shutil.which("chromium")
            browser = await playwright.chromium.launch(executable_path=chromium, args=FLAGS)
            await _shoot(browser, link)
            await browser.close()
    finally:
        demo.send_signal(signal.SIGINT)
        await demo.wait()


async def _sign_in_link(demo: asyncio.subprocess.Process) -> str:
    assert demo.stdout is not None
    async for line in demo.stdout:
        if found := re.search(r"http\S+/login\?token=\S+", line.decode()):
            return found[0]
    raise SystemExit("the demo did not start")


async def _shoot(browser: Browser, link: str) -> None:
    context = await browser.new_context(
        base_url=link.partition("/login")[0], reduced_motion="reduce", locale="en-GB"
    )
    page = await context.new_page()
    await page.goto(link)
    await page.get_by_role("button", name="Sign in").click()
    await page.wait_for_selector("body[data-signed-in]")
    for name, path in PAGES.items():
        await page.goto(path)
        await _save(page, name)

    for name in ("problems", "nodes"):
        await page.goto(f"/{name}")
        await _save(page, name, height=520)
    await page.goto("/workflows/daily-sales")
    await _save(page, "workflow", height=1150)
    await page.goto("/jobs/extract-stock")
    await page.get_by_role("link", name="Logs", exact=True).click()
    await _save(page, "run")

    await page.goto("/jobs/disk-check")
    await _save(page, "node-grid")

    await page.goto("/jobs?tag=sales")
    await page.get_by_label("Select all").check()
    await page.get_by_role("button", name="Edit…").click()
    await page.get_by_label("Timeout").fill("30m")
    await page.get_by_role("button", name="Preview changes").click()
    await _save(page, "bulk-edit", height=520)

    await page.goto("/jobs/new")
    typed = {"Name": "free-space", "Script": "df -h", "Schedule": "weekdays 8:00"}
    for label, text in typed.items():
        await page.get_by_label(label, exact=True).fill(text)
    await page.get_by_text("0 8 * * 1-5").first.wait_for()
    await _save(page, "new-job")
    await context.close()


async def _save(page: Page, name: str, height: int = HEIGHT) -> None:
    await page.set_viewport_size({"width": WIDTH, "height": height})
    await page.wait_for_selector("html[data-ready]")
    await page.evaluate("scrollTo(0, 0)")
    await page.mouse.move(0, 0)
    await page.screenshot(path=HERE / f"{name}.png")


if __name__ == "__main__":
    asyncio.run(main())
