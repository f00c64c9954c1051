"""Reads the page `/jobs`, and puts jobs into the states that it shows."""

import re
from html import unescape
from typing import NamedTuple

from croncord.state.notifications.timed_alerts import RaiseAlarms
from tests.support.web.page_client import check_html


class Row(NamedTuple):
    icon: str
    schedule: str
    last_run: str
    next_run: str
    actions: list[str]


def text_of(html):
    return unescape(" ".join(re.sub(r"<[^>]+>", " ", html).split()))


def links_of(html):
    return [text_of(it) for it in re.findall(r"<(?:a|button)\b.*?</(?:a|button)>", html)]


async def rows(page_client, query=""):
    """Return the rows by job name, in their order."""
    page = await page_client.text(f"/jobs?{query}")
    check_html(page)
    found = {}
    for row in re.findall(r'<tr id="job-.*?</tr>', page):
        mark, name, schedule, _, last_run, next_run, menu = re.findall("<td.*?</td>", row)
        found[links_of(name)[0]] = Row(
            re.search('aria-label="(.*?)"', mark)[1],
            *map(text_of, (schedule, last_run, next_run)),
            links_of(menu)[1:],
        )
    return found


async def start(backend, name):
    run = await backend.run(name)
    await backend.launch(run.id)
    return run


async def late_job(backend, name, **fields):
    """Create a job that has never run, and became late 30 s ago."""
    job = await backend.job(name, expect_within_seconds=60, **fields)
    backend.clock.step(90)
    at, term = backend.clock.now(), backend.replica.state.term
    assert await backend.do(RaiseAlarms(at=at, by="node:n1", term=term, late=(job.id,)))
