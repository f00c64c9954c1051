import re

import pytest

from croncord.operations.jobs import JobsQuery
from croncord.web.query import spread
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html, on_one_line, open_pages


@pytest.fixture
async def page_client(backend):
    async with open_pages(backend) as page_client:
        for name in ("a", "b", "c"):
            await backend.job(name, tags=["prod"] if name != "c" else [], schedule="0 3 * * *")
        await page_client.sign_in("operator")
        yield page_client


async def ids(page_client, *names):
    return [(await page_client.backend.services.jobs.get(ADMIN, name)).id for name in names]


async def states(page_client):
    items = (await page_client.backend.services.jobs.list(ADMIN, JobsQuery())).items
    return {job.name: job.state for job in items}


async def post(page_client, action, fields):
    answer = await page_client.post(f"/jobs/bulk/{action}", fields)
    page = await answer.text()
    check_html(page)
    return answer.status, on_one_line(page)


def hidden(page):
    form = page[page.index('action="/jobs/bulk/') :]
    return re.findall(r'<input type="hidden" name="([^"]+)" value="([^"]*)"', form)


async def test_the_ticked_jobs_are_paused_after_a_page_that_names_them(page_client):
    (wanted,) = await ids(page_client, "b")
    status, page = await post(page_client, "pause", {"job": wanted})
    assert status == 200
    assert "Pause 1 job?" in page
    assert set((await states(page_client)).values()) == {"waiting"}
    _, page = await post(page_client, "pause", dict(hidden(page)))
    assert "1 job was paused" in page
    assert (await states(page_client)) == {"a": "waiting", "b": "paused", "c": "waiting"}


@pytest.mark.parametrize("action", ["run", "pause", "resume", "spread", "delete"])
async def test_a_job_that_begins_to_match_after_the_question_is_left_alone(page_client, action):
    backend = page_client.backend
    _, page = await post(page_client, action, {"all": "1", "filter.q": "tag:prod"})
    assert f"{action.capitalize()} 2 jobs?" in page
    assert "all jobs matching" in page
    await backend.job("late", tags=["prod"], schedule="0 3 * * *", paused=action == "resume")
    before = await backend.services.jobs.get(ADMIN, "late")
    answer = await page_client.post(f"/jobs/bulk/{action}", {"confirmed": "2"} | dict(hidden(page)))
    page = await page_client.text("/jobs") if action == "delete" else await answer.text()
    assert "2 jobs were" in page
    assert await backend.services.jobs.get(ADMIN, "late") == before


async def test_a_job_that_takes_the_place_of_a_confirmed_one_is_not_deleted(page_client):
    _, page = await post(page_client, "delete", {"all": "1", "filter.q": "tag:prod"})
    await page_client.post("/jobs/a/delete")
    await page_client.backend.job("a", tags=["prod"])
    status, page = await post(page_client, "delete", dict(hidden(page)) | {"confirmed": "2"})
    assert status == 422
    assert "Type 1 to confirm" in page
    assert set(await states(page_client)) == {"a", "b", "c"}


async def test_deleting_wants_the_number_typed(page_client):
    fields = {"all": "1"}
    _, page = await post(page_client, "delete", fields)
    assert "Type 3 to delete 3 jobs" in page
    status, page = await post(page_client, "delete", fields | {"confirmed": "yes"})
    assert status == 422
    assert len(await states(page_client)) == 3
    await page_client.post("/jobs/bulk/delete", fields | {"confirmed": "3"})
    assert "3 jobs were deleted" in await page_client.text("/jobs")
    assert await states(page_client) == {}


async def test_each_refusal_is_reported_with_its_reason_and_the_others_are_done(
    page_client, monkeypatch
):
    jobs = page_client.backend.services.jobs
    first = jobs.pause

    async def pause(caller, ref, _body):
        if ref == refused:
            await jobs.delete(caller, ref)  # somebody else was faster
        return await first(caller, ref)

    (refused,) = await ids(page_client, "b")
    monkeypatch.setattr(jobs, "pause", pause)
    _, page = await post(page_client, "pause", {"all": "1", "confirmed": "yes"})
    assert "2 jobs were paused, 1 failed" in page
    assert f"&#39;{refused}&#39; not found" in page


async def test_spreading_lets_the_hash_choose_the_minute(page_client):
    _, page = await post(page_client, "spread", {"all": "1"})
    assert "<code>0 3 * * *</code> → <code>H 3 * * *</code>" in page
    await post(page_client, "spread", dict(hidden(page)))
    assert (await page_client.backend.services.jobs.get(ADMIN, "a")).schedule == "H 3 * * *"


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("0 3 * * *", "H 3 * * *"),
        ("59 */2 1 * 1-5", "H */2 1 * 1-5"),
        ("*/5 * * * *", "*/5 * * * *"),
        ("0,30 * * * *", "0,30 * * * *"),
        ("@daily", "@daily"),
        ("0 0 3 * * *", "0 0 3 * * *"),
    ],
)
def test_only_a_plain_minute_is_spread(before, after):
    assert spread(before) == after


async def test_nothing_ticked_is_said_and_a_viewer_is_refused(page_client):
    status, page = await post(page_client, "pause", {})
    assert status == 200
    assert "No jobs selected" in page
    assert (await page_client.get("/jobs/bulk/pause")).headers["Location"] == "/jobs"
    await page_client.post("/logout")
    await page_client.sign_in("viewer")
    status, _ = await post(page_client, "pause", {"all": "1", "confirmed": "yes"})
    assert status == 403
    assert "paused" not in (await states(page_client)).values()
