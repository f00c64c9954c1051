"""All pages show times in the user's time zone, whatever the job's zone is."""

import html
import re
from datetime import timedelta

import pytest

from tests.support.backend.sample_data import fill, fill_corners
from tests.support.backend.services import ADMIN
from tests.support.web.page_states import PAGES
from tests.support.web.page_times import times_in_other_zones

FOOTER = '<span data-live-region="zone">Times in Asia/Tokyo</span>'


@pytest.mark.full
@pytest.mark.heavy
async def test_no_page_shows_a_time_in_another_zone(page_client, backend):
    await fill(backend)
    await fill_corners(backend)
    await page_client.sign_in()
    page_client.live_in("Asia/Tokyo")
    # Messages with times: a delayed run, a backfill, a wait with a limit and a paused job.
    later = (backend.clock.now() + timedelta(hours=2)).isoformat()
    delayed = await backend.services.jobs.run(ADMIN, "midnight one", at=later)
    period = {"since": "2026-01-01", "until": "2026-01-03", "max_parallel": "1"}
    assert (await page_client.post("/jobs/midnight two/backfill", period)).status == 303
    await backend.job("waits", wait_for=[{"job": "midnight three"}], wait_until="3h")
    runs = [*backend.run_ids.values(), delayed.id, (await backend.run("waits")).id]
    paths = [*PAGES, "/workflows/stock", f"/flows/{backend.run_ids['flow']}"]
    paths += [f"/runs/{it}" for it in runs]
    paths += [f"/jobs/{it}{page}" for it in backend.replica.state.jobs for page in ("", "/why")]
    paths += [
        "/jobs/nightly backup/backfill/preview?since=2026-01-01&until=2026-01-03&max_parallel=1"
    ]
    found = {}
    for path in paths:
        answer = await page_client.client.get(path)
        page = await answer.text()
        assert answer.status == 200 or path.startswith("/setup"), path
        assert FOOTER in page, path
        if path.startswith("/runs/"):
            paths += map(html.unescape, re.findall(r'href="([^"]+/why\?at=[^"]+)"', page))
        if times := times_in_other_zones(page):
            found[path] = times
    assert found == {}


@pytest.mark.parametrize(
    ("text", "is_found"),
    [
        ("<p>since 2026-01-01 03:00:00 UTC</p>", True),
        ("<p>until 2026-01-01T03:00:00.000Z</p>", True),
        ("<p>Thu 1 Jan 04:00 CET</p>", True),
        ('<time datetime="2026-01-01T03:00:00Z">03:00:00</time>', True),
        ('<time datetime="2026-01-01T03:00:00Z">Thu 1 Jan 12:00 JST</time>', False),
        ("<p data-schedule>At 03:00 UTC</p><pre>03:00 UTC</pre>", False),
    ],
)
def test_the_check_finds_planted_times(text, is_found):
    assert bool(times_in_other_zones(text + FOOTER)) == is_found


async def test_a_typed_time_is_in_the_zone_that_its_form_names(page_client, backend):
    await backend.job("backup", schedule="0 3 * * *", timezone="Europe/Berlin")
    await page_client.sign_in()
    page_client.live_in("Asia/Tokyo")
    day = f"{backend.clock.now().year + 2}-01-10"
    assert "Start time (Asia/Tokyo)" in await page_client.text("/jobs/backup/run")
    assert "Start time (Europe/Berlin)" in await page_client.text(
        f"/jobs/backup/run?at={day}T12:00"
    )
    for fields, hour in (({"zone": "Asia/Tokyo"}, 3), ({}, 11)):
        answer = await page_client.post("/jobs/backup/run", fields, at=f"{day}T12:00")
        run = backend.replica.state.open_runs[answer.headers["Location"].removeprefix("/runs/")]
        assert run.nominal_time.hour == hour
    for query in (f"at={day}T11:00&zone=Asia/Tokyo", f"at={day}T03:00"):
        page = await page_client.text(f"/jobs/backup/why?{query}")
        assert f'value="{day}T11:00:00"' in page
    await page_client.text(f"/jobs/backup/why?at={day}T03:00&zone=Nowhere", status=422)
