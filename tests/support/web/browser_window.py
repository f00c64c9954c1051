"""A browser window that is watched, for the tests in `tests/browser`.

An error in the console, an exception in a script, or a request to anywhere but loopback fails the test
that caused it. Importing this skips a test module where the extra `browser` is not installed.
"""

import asyncio
import os
import re
import shutil
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from urllib.parse import urlsplit

import pytest

from tests.support.prerequisites import require
from tests.support.servers.nginx import NAME
from tests.support.waiting import HANG_SECONDS

try:
    from axe_playwright_python.async_playwright import Axe
    from playwright.async_api import async_playwright, expect
except ModuleNotFoundError as missing:
    pytest.skip(f"the extra `browser` is not installed: {missing}", allow_module_level=True)

__all__ = ["Axe", "Watched", "chromium", "expect", "window"]

FLAGS = [
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--js-flags=--no-turbofan --no-maglev --single-threaded",  # no page lives long enough to gain
    # Nothing but loopback can be reached. Intercepting requests instead would turn the cache off.
    f"--host-resolver-rules=MAP {NAME} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1",
]
CLOSE_SECONDS = 10
HANG_MS = HANG_SECONDS * 1000
WIDE = {"width": 1280, "height": 860}


@asynccontextmanager
async def chromium():
    """Start the system's Chromium; its headless shell, where installed, needs much less CPU."""
    program = (
        os.environ.get("CRONCORD_CHROMIUM")
        or shutil.which("chromium-headless-shell")
        or require("chromium")
    )
    expect.set_options(timeout=HANG_MS)
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=program, args=FLAGS)
        yield browser
        await _close(browser)


@dataclass
class Watched:
    """A browser window whose faults are collected."""

    context: object
    page: object
    base: str
    faults: list = field(default_factory=list)
    expected: set = field(default_factory=set)

    async def go(self, path):
        """Open a page of the site under test and return its status."""
        answer = await self.page.goto(self.base + path)
        return answer.status

    async def sign_in(self, **form):
        """Sign in without loading a page."""
        answer = await self.context.request.post(f"{self.base}/login", form=form, max_redirects=0)
        assert answer.status == 303, await answer.text()

    def expect_status(self, *statuses):
        """Say that pages of this test will answer with these."""
        self.expected |= set(statuses)

    def forgive(self, *parts):
        """Drop faults that this test brought about, by a part of their text."""
        self.faults[:] = [f for f in self.faults if not any(part in f for part in parts)]

    def note_console(self, message):
        status = re.search(r"the server responded with a status of (\d+)", message.text)
        url = message.location["url"]
        if url.endswith("/favicon.ico") and urlsplit(url).netloc != urlsplit(self.base).netloc:
            return  # the mock of another site has no icon
        if message.type == "error" and not (status and int(status[1]) in self.expected):
            self.faults.append(f"{message.text} ({url})")

    def note_request(self, request):
        host = urlsplit(request.url).hostname
        if host not in {None, "127.0.0.1", "localhost", "::1", urlsplit(self.base).hostname}:
            self.faults.append(f"tried to leave the machine: {request.url}")


@asynccontextmanager
async def window(browser, base, **options):
    """Open a window that is not signed in; fails on faults when it closes."""
    settings = {"reduced_motion": "reduce", "locale": "en-GB", "timezone_id": "Europe/Berlin"}
    context = await browser.new_context(**settings | {"viewport": WIDE} | options)
    context.set_default_timeout(HANG_MS)
    watched = Watched(context, await context.new_page(), base)
    context.on("weberror", lambda it: watched.faults.append(str(it.error)))  # in any of its tabs
    context.on("console", watched.note_console)
    context.on("request", watched.note_request)
    try:
        yield watched
    finally:
        await _close(context)
    assert watched.faults == [], watched.faults


async def _close(thing):
    """Close a window or the browser. Chromium sometimes never says that a shared worker is gone."""
    with suppress(TimeoutError):
        async with asyncio.timeout(CLOSE_SECONDS):
            await thing.close()
