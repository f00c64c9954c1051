"""Simulated users: clients that read as fast as they can, and browser tabs with live updates."""

import asyncio
import contextlib
import gzip
import json
import math
import random
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any

import aiohttp

AS_BROWSER = {"Accept-Encoding": "gzip, deflate"}
"""What browsers accept over plain HTTP. Over HTTPS they also accept zstd."""
READER_WEIGHTS = {
    "/": 4,
    "/jobs": 3,
    "/runs": 3,
    "/runs?state=failed": 1,
    "/jobs/{job}": 4,
    "/nodes": 1,
    "/api/v1/jobs": 1,
    "/api/v1/runs": 2,
    "/api/v1/runs?job={job}": 1,
}
PULSE_SECONDS = 2.0
PAGE_SECONDS = 9.0
REST_FACTOR = 4


class Browser:
    """One signed-in user."""

    def __init__(self, session: aiohttp.ClientSession, counts: Counter[str]) -> None:
        self.session = session
        self._counts = counts

    async def get(self, path: str, headers: Mapping[str, str] | None = None) -> bytes | None:
        """Read a response and count it by status. After a 503, wait for `Retry-After`.

        Returns the body, still compressed, if it is JSON with the status 200.
        """
        try:
            async with self.session.get(path, headers=headers, allow_redirects=False) as response:
                body = await response.read()
        except aiohttp.ClientError:
            self._counts["error"] += 1
            await asyncio.sleep(1)
            return None
        if path != "/pulse":
            self._counts[str(response.status)] += 1
        if response.status == 503:
            await asyncio.sleep(int(response.headers.get("Retry-After", 1)))
        is_json = response.status == 200 and response.content_type == "application/json"
        return body if is_json else None


def decompressed(body: bytes) -> bytes:
    return gzip.decompress(body) if body.startswith(b"\x1f\x8b") else body


Behavior = Callable[[Browser], Coroutine[Any, Any, None]]


def browse(url: str, users: Mapping[str, Behavior], seconds: float) -> Counter[str]:
    """Run a behavior for each session cookie; returns the number of responses by status."""
    counts: Counter[str] = Counter()

    async def act(cookie: str, behavior: Behavior) -> None:
        headers = {"Cookie": cookie, **AS_BROWSER}
        async with aiohttp.ClientSession(url, headers=headers, auto_decompress=False) as session:
            await behavior(Browser(session, counts))

    async def act_all() -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds), asyncio.TaskGroup() as tasks:
                for cookie, behavior in users.items():
                    tasks.create_task(act(cookie, behavior))

    asyncio.run(act_all())
    return counts


def reader(seed: str, job_names: Sequence[str], until: float = math.inf) -> Behavior:
    """Return a client that sends its next request as soon as it has a response.

    It sends none after the monotonic time `until`.
    """
    rng = random.Random(seed)

    async def read(browser: Browser) -> None:
        while time.monotonic() < until:
            (path,) = rng.choices(list(READER_WEIGHTS), list(READER_WEIGHTS.values()))
            await browser.get(path.format(job=rng.choice(job_names)))

    return read


async def overview_tab(browser: Browser) -> None:
    """Keep an overview that is already loaded up to date, as `web/static/live.js` does."""
    await _Tab(browser).run()


class _Tab:
    def __init__(self, browser: Browser) -> None:
        self._browser = browser
        self._is_wanted = asyncio.Event()
        self._headers: dict[str, str] = {}
        self._hashes: list[str] = []
        """Of the parts of the page that the tab has."""
        self._refreshed_at = self._answered_at = time.monotonic()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for work in (self._listen(), self._refresh(), self._pulse()):
                tasks.create_task(work)

    async def _listen(self) -> None:
        async with self._browser.session.get("/live") as stream:
            stream.raise_for_status()
            async for line in stream.content:
                if line.startswith(b"data:"):
                    self._headers = {"X-Croncord-Index": str(json.loads(line[5:])["index"])}
                    self._is_wanted.set()

    async def _refresh(self) -> None:
        while True:
            await self._is_wanted.wait()
            self._is_wanted.clear()
            self._refreshed_at = time.monotonic()
            headers = {"X-Croncord-Live": "1", "X-Croncord-Parts": "".join(self._hashes) or "-"}
            if body := await self._browser.get("/", headers | self._headers):
                self._update(json.loads(decompressed(body))["parts"])
            self._answered_at = time.monotonic()
            took = self._answered_at - self._refreshed_at
            await asyncio.sleep(min(REST_FACTOR * took, PAGE_SECONDS - took))

    def _update(self, parts: list[Any]) -> None:
        """Take a response, in which a pair of numbers stands for a range of the known parts."""
        hashes: list[str] = []
        for part in parts:
            if isinstance(part, list):
                hashes += self._hashes[slice(*part)]
            else:
                hashes.append(part["hash"])
        self._hashes = hashes

    async def _pulse(self) -> None:
        while True:
            await asyncio.sleep(PULSE_SECONDS)
            now = time.monotonic()
            if now - self._refreshed_at > PAGE_SECONDS:
                self._headers = {}
                self._is_wanted.set()
            elif now - self._answered_at > PULSE_SECONDS / 2:
                await self._browser.get("/pulse", {"X-Croncord-Live": "1"})
