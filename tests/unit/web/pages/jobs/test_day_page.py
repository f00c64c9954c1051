"""The timeline on the overview and the page of the next day."""

import re

import pytest

from croncord.web.charts import minute_strip, stacks
from tests.support.web.page_client import check_html


async def test_the_day_shows_collisions_and_spreads_them(page_client):
    for name in ("a", "b", "c"):
        await page_client.backend.job(name, schedule="0 3 * * *")
    await page_client.sign_in("operator")
    page = await page_client.text("/day")
    check_html(page)
    assert page.count('<th scope="row"') == 24
    assert "Spread 3…" in page
    ids = re.findall(r'name="job" value="([^"]+)"', page)
    answer = await page_client.post("/jobs/bulk/spread", {"job": ids[0], "next": "/day"})
    assert "Spread 1 job?" in await answer.text()


async def test_a_viewer_sees_collisions_without_the_button(page_client):
    for name in ("a", "b", "c"):
        await page_client.backend.job(name, schedule="0 3 * * *")
    await page_client.sign_in("viewer")
    page = await page_client.text("/day")
    assert "Busiest minutes" in page
    assert "Spread" not in page


@pytest.mark.heavy
async def test_the_overview_shows_the_last_day(page_client):
    await page_client.backend.job("often", schedule="*/5 * * * *")
    await page_client.backend.ran("often", state="failed")
    await page_client.sign_in()
    page = await page_client.text("/")
    check_html(page)
    assert page.count('<rect class="bg"') == 48
    legend, chart = page.split('<div class="card last-day"')
    assert [it.count('<rect class="s-failed t-bad"') for it in (chart, legend)] == [1, 1]
    assert '<td class="grow">1 failed' in page
    link = re.search(r'<a href="(/runs\?since=[^"]+)" tabindex="-1"><title>[^<]*1 failed', page)[1]
    assert "often" in await page_client.text(link.replace("&amp;", "&"))


def test_a_failure_is_seen_beside_a_thousand_that_succeeded():
    (stack,) = stacks([("2026-01-01T12:00:00Z", {"succeeded": 1000, "failed": 1})], "UTC")
    states = {state: height for state, _, height in stack.parts}
    assert list(states) == ["succeeded", "failed"]
    assert states["failed"] >= 3
    assert stack.label == "Thu 1 Jan 12:00 UTC: 1,000 succeeded, 1 failed"


def test_the_fullest_minute_is_full_height_and_quiet_ones_are_low():
    svg = minute_strip([0, 1, 40], 40, label="<x>")
    assert 'class="h1" d="M6 15h5v5h-5z"' in svg
    assert 'class="h4" d="M12 0h5v20h-5z"' in svg
    assert "&lt;x&gt;" in svg
    assert 'class="h1"' in minute_strip([1], 1, label="")
