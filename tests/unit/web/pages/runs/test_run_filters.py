"""The run list's filters for time, tags and part of a job name."""

import re
from datetime import UTC, datetime, timedelta
from html import unescape

from croncord.web.pages.time_range import time_range
from tests.support.backend.past_runs import record_run

HOUR = timedelta(hours=1)


async def listed(page_client, query):
    return set(re.findall(r'id="run-(\w+)"', await page_client.text(f"/runs?{query}")))


async def test_part_of_a_name_and_tags_select_jobs(page_client):
    backend, runs = page_client.backend, []
    for name, tags in (("billing", ["a"]), ("billing-eu", ["a", "b"]), ("mail", ["b"])):
        await backend.job(name, tags=tags)
        runs.append(await backend.ran(name))
    await page_client.sign_in()
    assert await listed(page_client, "job=BILL") == set(runs[:2])
    assert await listed(page_client, "job=billing") == {runs[0]}
    assert await listed(page_client, "tag=a&tag=b") == {runs[1]}
    assert await listed(page_client, "job=bill&tag=b") == {runs[1]}
    assert await listed(page_client, "job=billing&tag=b") == set()
    assert '<option value="billing-eu">' in await page_client.text("/runs?job=eu")
    assert "No current job has “x” in its name" in await page_client.text("/runs?job=x")


async def test_range_filters_runs_and_is_saved_as_relative(page_client):
    backend = page_client.backend
    job, now = await backend.job(), backend.clock.now()
    recent, old = (
        record_run(backend, job, now - n * HOUR, environment={"DAY": "1"}) for n in (2, 30)
    )
    await page_client.sign_in()
    assert await listed(page_client, "range=24h") == {recent}
    assert await listed(page_client, "since=7d&until=3+hours+ago") == {old}
    page = await page_client.text("/runs?range=24h")
    assert 'query=range%3D24h"' in page
    assert "DAY=1" in page
    assert "must be later than the start" in await page_client.text("/runs?since=1h&until=2h")


async def test_later_pages_keep_the_range_of_the_first(page_client, monkeypatch):
    backend = page_client.backend
    job, now = await backend.job(), backend.clock.now()
    runs = [record_run(backend, job, now - timedelta(seconds=n)) for n in range(61)]
    await page_client.sign_in()
    link = re.search(r'rel="next" href="/runs\?([^"]+)"', await page_client.text("/runs?range=1h"))[
        1
    ]
    monkeypatch.setattr(backend.clock, "now", lambda: now + 2 * HOUR)
    assert await listed(page_client, unescape(link)) == {runs[-1]}
    assert await listed(page_client, "range=1h") == set()


def test_last_night_is_in_the_viewers_zone():
    now = datetime(2027, 1, 4, 23, 30, tzinfo=UTC)
    night = time_range({"range": "night"}, "Asia/Tokyo", now)
    assert (night.since, night.until) == (now.replace(hour=9, minute=0), now.replace(minute=0))


async def test_api_accepts_relative_times(api):
    run = record_run(api.backend, await api.backend.job(), api.backend.clock.now() - 2 * HOUR)
    for query, expected in (("since=yesterday&until=now", [run]), ("since=90+min+ago", [])):
        assert [it["id"] for it in (await api.get(f"/api/v1/runs?{query}"))["items"]] == expected


async def test_tabs_pass_on_the_filters_that_both_pages_have(page_client):
    await page_client.sign_in()
    shared = "tag=a&tag=b&job=bill&node=n1&range=24h"
    for path, tab in ((f"/runs?{shared}&state=failed", "/logs"), (f"/logs?{shared}&q=x", "/runs")):
        assert f'href="{tab}?{shared}"' in unescape(await page_client.text(path))
