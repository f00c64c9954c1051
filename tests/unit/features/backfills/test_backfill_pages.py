"""Backfills in the web UI."""

import re
from urllib.parse import urlencode

import pytest

from tests.support.web.page_client import check_html, open_pages, refused

pytestmark = pytest.mark.heavy

PAGE = "/jobs/backup/backfill"
PERIOD = {"since": "2026-01-01", "until": "2026-01-04"}


@pytest.fixture
async def page_client(backend):
    await backend.job(schedule="@daily", timezone="Europe/Berlin", target={"every_node": True})
    async with open_pages(backend) as page_client:
        await page_client.sign_in("operator")
        yield page_client


async def test_preview_start_and_cancel(page_client, backend):
    runs = backend.replica.state.open_runs
    query = urlencode(PERIOD | {"max_parallel": 2, "fire_dependents": "true"})
    preview = await page_client.text(f"{PAGE}/preview?{query}")
    check_html(preview)
    assert "Start 6 runs of backup?" in preview
    assert re.findall(r"(\d+ \w+) 202. 23:00:00 UTC", preview) == ["31 Dec", "2 Jan"]
    assert not runs
    form = re.findall(r'name="(\w+)" value="([^"]*)"', preview.partition(f'action="{PAGE}"')[2])
    for _ in range(2):
        assert (await page_client.post(PAGE, form[1:])).status == 303
    assert [(it.max_parallel, it.fire_dependents) for it in runs.values()] == [(2, True)] * 6

    first = min(it.id for it in runs.values() if it.target == "n1")
    await backend.launch(first)
    page = await page_client.text(PAGE)
    check_html(page)
    assert "1 running, 5 queued" in page
    cancel = re.search(r'action="([^"]+/cancel)"', page)[1]
    await page_client.post(cancel)
    assert [(it.id, it.kill) for it in runs.values()] == [(first, None)]
    await page_client.post(cancel, kill="true")
    assert runs[first].kill


async def test_the_preview_fixes_a_relative_period(page_client):
    preview = await page_client.text(f"{PAGE}/preview?since=7d")
    assert re.findall(r'name="(\w+)" value="[\dT:.-]{23}Z"', preview) == ["since", "until"]
    assert f'href="{PAGE}?since=7d&amp;until=now' in preview


@pytest.mark.parametrize(
    ("field", "value", "message"),
    [
        ("since", "soon", "is not a"),
        ("since", "2020-01-01", "more than 1000 scheduled times"),
        ("until", "2190-01-01", "must not be in the future"),
        ("max_parallel", "two", "must be an integer"),
        ("max_parallel", "0", "from 1 to 100"),
    ],
)
@pytest.mark.usefixtures("fixed_date")
async def test_invalid_input_is_returned_with_its_error(page_client, field, value, message):
    form = PERIOD | {field: value}
    preview = await refused(await page_client.get(f"{PAGE}/preview", params=form))
    for page in (preview, await refused(await page_client.post(PAGE, form))):
        assert message in page
        assert f'name="{field}" value="{value}"' in page
    assert not page_client.backend.replica.state.open_runs


async def test_a_viewer_sees_only_the_progress(page_client):
    await page_client.post(PAGE, PERIOD)
    await page_client.sign_in("viewer")
    page = await page_client.text(PAGE)
    assert "0 running, 6 queued" in page
    assert "Cancel backfill" not in page
    assert "New backfill" not in page
    assert (await page_client.post(PAGE, PERIOD)).status == 403
