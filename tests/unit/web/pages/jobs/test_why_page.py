import re
from datetime import timedelta

import pytest

from croncord.domain.runs.lifecycle import RunState
from tests.support.backend.many_jobs import row
from tests.support.web.page_client import check_html, open_pages


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        await backend.job("backup", schedule="0 3 * * *", timezone="Europe/Berlin")
        await page_client.sign_in("viewer")
        yield page_client


async def test_a_runs_page_leads_to_its_story(page_client):
    run = await page_client.backend.ran("backup")
    page = await page_client.text(f"/runs/{run}")
    link = re.search(r'href="(/jobs/backup/why\?at=[^"]+)"', page)[1]
    page = await page_client.text(link)
    check_html(page)
    assert page.count("<h1") == 1
    assert f'href="/runs/{run}"' in page
    assert "Now and next" in page
    answer = page.partition("Scheduler details")[0].partition("<h1")[2]
    assert "The run succeeded with exit code 0." in answer
    assert "assigned" not in answer


@pytest.mark.usefixtures("fixed_date")
async def test_a_time_on_the_jobs_clock_that_never_was_is_explained(page_client):
    page_client.live_in("Europe/Berlin")
    page = await page_client.text("/jobs/backup/why?at=2027-03-28T02:30&zone=Europe/Berlin")
    check_html(page)
    assert "Europe/Berlin" in page
    assert 'value="2027-03-28T' in page


async def test_without_a_time_it_shows_what_holds_the_job_now(page_client):
    page_client.live_in("Europe/Berlin")
    page = await page_client.text("/jobs/backup/why")
    check_html(page)
    assert "Why backup is or is not running" in page
    assert re.search(r"The next run is scheduled for [^;]+ 03:00:00 CES?T", page)


async def test_what_is_no_time_is_said_next_to_the_field(page_client):
    page = await page_client.text("/jobs/backup/why?at=<soon>", status=422)
    check_html(page)
    assert 'id="at-error"' in page
    assert "&lt;soon&gt;" in page


async def test_a_time_without_a_run_is_not_answered_with_the_nearest_result(page_client):
    backend = page_client.backend
    job = backend.replica.state.job_named("backup")
    due = (backend.clock.now() - timedelta(days=1)).replace(
        hour=3, minute=0, second=0, microsecond=0
    )
    backend.run_history.put([row(job, due, RunState.SUCCEEDED, None)])
    await backend.run_history.flush()
    page = await page_client.text(f"/jobs/backup/why?at={due:%F}T06:00")
    assert "<strong>No run was scheduled for" in page
    assert "The nearest run is below." in page
