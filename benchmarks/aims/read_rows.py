"""What readers cost a member with 1,000 jobs and a year of history."""

import asyncio
import contextlib
import os
import shutil
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from comparing import (
    BASELINE_NAME,
    NO_WORSE,
    WAIT_SECONDS_MAX,
    Member,
    Row,
    Setup,
    UnavailableError,
    UnrelatedRuns,
    cpu_ms,
    in_turns,
    request_ms,
)
from harness import Client, footprint
from page_clients import READER_WEIGHTS, browse, reader
from relay import Relay
from sample_jobs import QUARTER_HOURLY, TEAMS, sample_jobs
from year_old_cluster import ADMINS, SEED, SIZES, VIEWERS

JOBS = sample_jobs(SIZES["tenth"], SEED)
FULL_JOB = next(job.name for job in JOBS if job.period == QUARTER_HOURLY)
"""A job with as many runs as the retention keeps."""
TEAM_JOBS = [[job.name for job in JOBS if team in job.tags][:10] for team in TEAMS]
"""The jobs whose pages are read."""
TURNS = 2
TURN_SECONDS = 12
"""Several times as long as a page is shared, because each turn begins without shared pages."""
TAB_SECONDS = 20
TAB_LOAD_SECONDS = 11
"""Not counted, like the page itself: the first update, due within 9 s, has all parts of the page."""
RELAY_ADDRESS = "127.0.0.2"
_MARKUP_OF_ROWS = "rows => rows.map(it => it.innerHTML.replace(/>[^<]*</g, '><'))"
"""Without text, because relative times also change without an update."""


def reader_mix(setup: Setup) -> Iterator[Row]:
    """Let 20 clients with 6 sets of rights read lists and 50 job pages, at each member in turn."""
    members = setup.year_old()
    for member in members:
        _warm_up(member)
    yield _mix(members, "The reader mix")
    with _job_every_second(members, "zz-every-second"):
        yield _mix(members, "The reader mix while one more job runs every second")
    ours, theirs = (footprint(member.pid).own_mib for member in members)
    yield Row(f"Memory without mapped files after that, to {BASELINE_NAME}", ours, theirs, "MiB")
    ours, theirs = (it.history_bytes / it.run_count / 1000 for it in members)
    yield Row(f"Disk space per million runs with logs, to {BASELINE_NAME}", ours, theirs, "GB")


def _warm_up(member: Member) -> None:
    """Request everything in the mix once with each set of rights."""
    for viewer, jobs in zip(VIEWERS, TEAM_JOBS, strict=False):
        paths = {path.format(job=job) for path in READER_WEIGHTS for job in jobs}
        for browser in map(member.browser, (ADMINS[0], viewer)):
            for path in sorted(paths):
                browser.raw("GET", path)


def _mix(members: Sequence[Member], what: str) -> Row:
    used, seconds = [0.0, 0.0], [0.0, 0.0]
    responses = [Counter[str](), Counter[str]()]
    for turn in range(TURNS):
        for side, member in enumerate(members):
            before, began = cpu_ms(member.pid), time.monotonic()
            responses[side] += _read(member, f"{what} {turn}", TURN_SECONDS)
            used[side] += cpu_ms(member.pid) - before
            seconds[side] += time.monotonic() - began
    assert all(it.keys() <= {"200", "503"} for it in responses), f"responses: {responses}"
    ours, theirs = (ms / it["200"] for ms, it in zip(used, responses, strict=True))
    rates = " and ".join(
        f"{it['200'] / took:.0f} ({it['503']} rejected)"
        for it, took in zip(responses, seconds, strict=True)
    )
    return Row(
        f"{what}, to {BASELINE_NAME}", ours, theirs, "ms", NO_WORSE, f"reads a second: {rates}"
    )


def _read(member: Member, seed: str, seconds: float) -> Counter[str]:
    """Read for so long, and finish the last requests, whose CPU time is counted too."""
    until = time.monotonic() + seconds
    users = {
        member.cookies[user]: reader(seed + user, TEAM_JOBS[number % len(TEAMS)], until)
        for group in (ADMINS, VIEWERS)
        for number, user in enumerate(group[:10])
    }
    return browse(member.url, users, WAIT_SECONDS_MAX)


@contextlib.contextmanager
def _job_every_second(members: Sequence[Member], name: str) -> Iterator[None]:
    job = {"name": name, "schedule": "* * * * * *", "script": "true"}
    with contextlib.ExitStack() as stack:
        for member in members:
            Client(member).raw("POST", "/api/v1/jobs", job)
            stack.callback(Client(member).raw, "DELETE", f"/api/v1/jobs/{name}")
        time.sleep(2)
        yield


def repeated_pages(setup: Setup) -> Iterator[Row]:
    """Request each page twice in a row, and measure the second request."""
    member = setup.year_old()[0]
    browser = member.browser(ADMINS[0])

    def second_ms(path: str) -> float:
        browser.raw("GET", path)
        return request_ms(member.pid, lambda: browser.raw("GET", path))

    pages = {path: path for path in ("/healthz", "/", "/jobs", "/runs")}
    pages["/jobs/NAME"] = f"/jobs/{FULL_JOB}"
    used = in_turns({page: partial(second_ms, path) for page, path in pages.items()}, 25)
    control = used.pop("/healthz")
    for page, ms in used.items():
        yield Row(f"{page} again without a change, to /healthz", ms, control, "ms", 6)


def lists(setup: Setup) -> Iterator[Row]:
    """Request lists, pages and one job, each after an unrelated run."""
    member = setup.year_old()[0]
    browser, unrelated = member.browser(ADMINS[0]), UnrelatedRuns(member, member.pid)
    reads = {
        "one job": (f"/api/v1/jobs/{FULL_JOB}", None),
        "100 jobs in the API": ("/api/v1/jobs?limit=100", 3),
        "100 runs in the API": ("/api/v1/runs?limit=100", 3),
        "900 jobs in the API": ("/api/v1/jobs?limit=900", 15),
        "/schedule": ("/schedule", 15),
        "/jobs/NAME": (f"/jobs/{FULL_JOB}", None),
        **{path: (path, None) for path in ("/", "/jobs", "/runs", "/metrics")},
    }
    used = in_turns(
        {what: partial(unrelated.request_ms, browser, path) for what, (path, _) in reads.items()}, 9
    )
    control = used.pop("one job")
    for what, ms in used.items():
        yield Row(f"{what} after an unrelated run, to one job", ms, control, "ms", reads[what][1])


def open_job_list(setup: Setup) -> Iterator[Row]:
    """Keep `/jobs` open in Chromium while a job runs every second, and count bytes in a relay."""
    program = os.environ.get("CRONCORD_CHROMIUM") or shutil.which("chromium-headless-shell")
    program = program or shutil.which("chromium")
    if program is None:
        raise UnavailableError("install Chromium, or name it in CRONCORD_CHROMIUM")
    members = setup.year_old()
    for name, is_shown in (("zz-every-second", False), ("aa-every-second", True)):
        with _job_every_second(members, name):
            ours, theirs = asyncio.run(_watch(program, members, name, is_shown=is_shown))
        what = f"An open job list, the running job {'on' if is_shown else 'off'} the page"
        yield Row(f"{what}, to {BASELINE_NAME}", ours, theirs, "kB/min", NO_WORSE)


async def _watch(
    program: str, members: Sequence[Member], job: str, *, is_shown: bool
) -> list[float]:
    """Return the kilobytes per minute of a tab at each member, in both directions."""
    from playwright.async_api import async_playwright  # noqa: PLC0415  # only this group needs it

    async with contextlib.AsyncExitStack() as stack:
        playwright = await stack.enter_async_context(async_playwright())
        flags = ["--no-proxy-server", "--disable-background-networking"]
        browser = await playwright.chromium.launch(executable_path=program, args=flags)
        tabs = [await stack.enter_async_context(_tab(browser, member)) for member in members]
        await asyncio.sleep(TAB_LOAD_SECONDS)
        before, began = [relay.there + relay.back for _, relay in tabs], time.monotonic()
        seen: list[set[str]] = [set() for _ in tabs]
        looks = 0
        while time.monotonic() - began < TAB_SECONDS:
            looks += 1
            await asyncio.sleep(1)
            for (page, _), versions in zip(tabs, seen, strict=True):
                rows = page.locator("tr", has_text=job)
                versions.update(await rows.evaluate_all(_MARKUP_OF_ROWS))
        minutes = (time.monotonic() - began) / 60
        counts = [len(versions) for versions in seen]
        # A tab that has stopped updating would look cheap.
        is_right = min(counts) > max(1, looks / 3) if is_shown else max(counts) == 0
        assert is_right, f"the tabs showed {counts} versions of the row in {looks} looks"
        return [
            (relay.there + relay.back - then) / 1000 / minutes
            for (_, relay), then in zip(tabs, before, strict=True)
        ]


@contextlib.asynccontextmanager
async def _tab(browser: Any, member: Member) -> AsyncIterator[tuple[Any, Relay]]:
    relay, port = Relay(), urlsplit(member.url).port
    url = f"http://{RELAY_ADDRESS}:{port}"
    name, _, value = member.cookies[ADMINS[0]].partition("=")
    with contextlib.closing(await asyncio.start_server(relay.take, RELAY_ADDRESS, port)):
        async with await browser.new_context() as context:
            await context.add_cookies([{"name": name, "value": value, "url": url}])
            page = await context.new_page()
            await page.goto(f"{url}/jobs")
            assert page.url == f"{url}/jobs", f"the tab was sent to {page.url}"
            yield page, relay
