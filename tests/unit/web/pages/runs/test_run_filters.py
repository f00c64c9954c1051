"""The run list's filters for time, tags and part of a job name."""

import re
from datetime import UTC, datetime, timedelta
from html import unescape

from past_runs import record_run

from croncord.web.pages.time_range import time_range

HOUR = timedelta(hours=1)


async def listed(visitor, query):
    return set(re.findall(r'id="run-(\w+)"', await visitor.text(f"/runs?{query}")))


async def test_part_of_a_name_and_tags_select_jobs(visitor):
    office, runs = visitor.office, []
    for name, tags in (("billing", ["a"]), ("billing-eu", ["a", "b"]), ("mail", ["b"])):
        await office.job(name, tags=tags)
        runs.append(await office.ran(name))
    await visitor.sign_in()
    assert await listed(visitor, "job=BILL") == set(runs[:2])
    assert await listed(visitor, "job=billing") == {runs[0]}
    assert await listed(visitor, "tag=a&tag=b") == {runs[1]}
    assert await listed(visitor, "job=bill&tag=b") == {runs[1]}
    assert await listed(visitor, "job=billing&tag=b") == set()
    assert '<option value="billing-eu">' in await visitor.text("/runs?job=eu")
    assert "No current job has “x” in its name" in await visitor.text("/runs?job=x")


async def test_range_filters_runs_and_is_saved_as_relative(visitor):
    office = visitor.office
    job, now = await office.job(), office.clock.now()
    recent, old = (
        record_run(office, job, now - n * HOUR, environment={"DAY": "1"}) for n in (2, 30)
    )
    await visitor.sign_in()
    assert await listed(visitor, "range=24h") == {recent}
    assert await listed(visitor, "since=7d&until=3+hours+ago") == {old}
    page = await visitor.text("/runs?range=24h")
    assert 'query=range%3D24h"' in page
    assert "DAY=1" in page
    assert "must be later than the start" in await visitor.text("/runs?since=1h&until=2h")


async def test_later_pages_keep_the_range_of_the_first(visitor, monkeypatch):
    office = visitor.office
    job, now = await office.job(), office.clock.now()
    runs = [record_run(office, job, now - timedelta(seconds=n)) for n in range(61)]
    await visitor.sign_in()
    link = re.search(r'rel="next" href="/runs\?([^"]+)"', await visitor.text("/runs?range=1h"))[1]
    monkeypatch.setattr(office.clock, "now", lambda: now + 2 * HOUR)
    assert await listed(visitor, unescape(link)) == {runs[-1]}
    assert await listed(visitor, "range=1h") == set()


def test_last_night_is_in_the_viewers_zone():
    now = datetime(2027, 1, 4, 23, 30, tzinfo=UTC)
    night = time_range({"range": "night"}, "Asia/Tokyo", now)
    assert (night.since, night.until) == (now.replace(hour=9, minute=0), now.replace(minute=0))


async def test_api_accepts_relative_times(door):
    run = record_run(door.office, await door.office.job(), door.office.clock.now() - 2 * HOUR)
    for query, expected in (("since=yesterday&until=now", [run]), ("since=90+min+ago", [])):
        assert [it["id"] for it in (await door.get(f"/api/v1/runs?{query}"))["items"]] == expected
