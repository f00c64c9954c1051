"""The pages that mute and pause a job."""

from datetime import timedelta

import pytest

from croncord.web.format import instant
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html

pytestmark = pytest.mark.heavy
MUTE, PAUSE = "/jobs/backup/mute", "/jobs/backup/pause-until"


@pytest.fixture
async def operator(page_client):
    await page_client.backend.job("backup")
    await page_client.sign_in("operator")
    return page_client


async def backup(client):
    return await client.backend.services.jobs.get(ADMIN, "backup")


@pytest.mark.parametrize("action", ["mute", "pause"])
async def test_page_preselects_an_end_and_leads_back(operator, action):
    page = await operator.text(f"/jobs/backup/{action}?next=/runs")
    check_html(page)
    assert 'value="1h" checked' in page
    assert 'name="next" value="/runs"' in page
    elsewhere = await operator.text(f"/jobs/backup/{action}?next=//other.example")
    assert 'name="next" value="/jobs/backup"' in elsewhere


@pytest.mark.parametrize("action", ["mute", "pause"])
async def test_viewer_cannot_open_the_page(page_client, action):
    await page_client.backend.job("backup")
    await page_client.sign_in("viewer")
    assert (await page_client.get(f"/jobs/backup/{action}")).status == 403


async def test_chosen_duration_overrides_the_hidden_fields_and_is_confirmed(operator):
    answer = await operator.post(MUTE, lasts="1d", duration="banana", next="/runs")
    assert answer.headers["Location"] == "/runs"
    mute = (await backup(operator)).mute
    end = instant(mute.until)
    assert round((end - instant(mute.at)) / timedelta(hours=1)) == 24
    assert f"Muted backup until tomorrow {end:%H:%M}." in await operator.text("/runs")


@pytest.mark.parametrize("fields", [{}, {"lasts": "forever", "duration": "2h"}])
@pytest.mark.parametrize(
    ("path", "message"),
    [(MUTE, "Muted backup until you unmute it."), (PAUSE, "Paused backup until you resume it.")],
)
async def test_no_end_is_confirmed(operator, path, message, fields):
    await operator.post(path, fields)
    assert message in await operator.text("/runs")


@pytest.mark.parametrize("path", [MUTE, PAUSE])
@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"duration": "banana"}, "is not a valid duration"),
        ({"lasts": "custom", "until": "2020-01-31T22:00"}, "is in the past"),
        ({"lasts": "custom", "until": "", "duration": ""}, "Enter an end time or a duration."),
    ],
)
async def test_bad_end_returns_the_form_with_its_input(operator, path, fields, message):
    answer = await operator.post(path, fields, note="known issue", next="/runs")
    page = await answer.text()
    assert (answer.status, page.count(message)) == (422, 1)
    for value in (*fields.values(), "known issue", "/runs"):
        assert f'value="{value}"' in page
    assert 'value="custom" checked' in page
    job = await backup(operator)
    assert not job.paused
    assert not job.mute


async def test_page_of_a_paused_job_shows_its_end_and_note(operator):
    await operator.post(PAUSE, lasts="2h", note="migration")
    end = instant((await backup(operator)).paused_until)
    page = await operator.text("/jobs/backup/pause")
    for shown in ('value="custom" checked', f'value="{end:%Y-%m-%dT%H:%M}"', 'value="migration"'):
        assert shown in page
