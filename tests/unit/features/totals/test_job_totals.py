"""A job's results by day in the API and on the pages, and the overview's count of failures."""

import re
from datetime import timedelta
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from croncord.domain.jobs.scheduled_times import with_omission
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import milliseconds
from croncord.errors import Invalid
from croncord.features.totals.operations import TotalsQuery
from croncord.features.totals.pages import kind_of
from croncord.features.totals.service import TotalsService, start_of
from tests.support.backend.many_jobs import row
from tests.support.backend.services import ADMIN
from tests.support.web.page_client import check_html

DAY, MINUTE, ZONE = timedelta(days=1), timedelta(minutes=1), ZoneInfo("Pacific/Chatham")
GOOD, BAD = (RunState.SUCCEEDED, None), (RunState.FAILED, None)


async def without_records(backend, runs):
    backend.run_history.put(runs)
    await backend.run_history.flush()
    await backend.run_history.delete([it.id for it in runs])


async def old_job(backend, by_age, *, counted_days=500):
    """Create a job with these results just after local midnight. Return it and today's date."""
    state, now = backend.replica.state, backend.clock.now()
    job = state.jobs[(await backend.job(timezone=ZONE.key)).id]
    state.put_job(replace(job, created_at=now - 500 * DAY))
    today = now.astimezone(ZONE).date()
    runs = [
        row(job, start_of(today - age * DAY, ZONE) + number * MINUTE, *end)
        for age, ends in by_age.items()
        for number, end in enumerate(ends)
    ]
    await without_records(backend, runs)
    await backend.run_history.totals.declare_complete(milliseconds(now - counted_days * DAY))
    return job, today


async def totals(backend, **query):
    return await backend.services.get(TotalsService).get(ADMIN, TotalsQuery(job="backup", **query))


async def test_nightly_job_has_one_run_on_each_local_day_across_clock_changes(backend):
    _, today = await old_job(backend, {age: [GOOD] for age in range(1, 400)})
    found = await totals(backend, since=str(today - 399 * DAY), until=str(today))
    assert [(it.succeeded, it.is_complete) for it in found.items] == [(1, True)] * 399
    assert (found.total.summary, found.notice) == ("399 succeeded", "")
    assert "kept for 13 months" in (await totals(backend, since="450d")).notice
    with pytest.raises(Invalid):
        await totals(backend, since=str(today), until=str(today))


async def test_days_of_an_outage_with_too_many_misses_to_record_are_not_green(backend):
    job, today = await old_job(backend, {age: [GOOD] for age in (6, 5, 2)})
    missed = row(job, start_of(today - 3 * DAY, ZONE) + MINUTE, RunState.MISSED, Reason.NO_QUORUM)
    detail = with_omission("", start_of(today - 5 * DAY, ZONE) + MINUTE)
    await without_records(backend, [replace(missed, detail=detail)])
    found = await totals(backend, since=str(today - 6 * DAY), until=str(today - DAY))
    assert [*map(kind_of, found.items)] == ["ok", "mixed", "bad", "bad", "ok"]
    assert [it.is_complete for it in found.items] == [True, False, False, False, True]


async def test_late_result_changes_a_day_that_was_read_before(backend):
    job, today = await old_job(backend, {30: [(RunState.LOST, None)]})
    assert (await totals(backend)).total.summary == "1 lost"
    backend.run_history.put([row(job, start_of(today - 30 * DAY, ZONE), *GOOD)])
    assert (await totals(backend)).total.summary == "1 succeeded"


@pytest.mark.heavy
async def test_calendar_shows_each_kind_of_day_and_leads_to_its_runs(page_client):
    kinds = {
        2: ("ok", [GOOD]),
        3: ("mixed", [GOOD, (RunState.MISSED, Reason.LATE)]),
        4: ("bad", [BAD]),
        5: ("warn", [(RunState.SUCCEEDED, Reason.WARNING)]),
        6: ("skipped", [(RunState.SKIPPED, Reason.PAUSED)]),
        7: ("unknown", [(RunState.SKIPPED, Reason.RESTORED)]),
        8: ("none", []),
        200: ("unknown", []),
    }
    backend, ends = page_client.backend, {age: it for age, (_, it) in kinds.items()}
    job, today = await old_job(backend, ends, counted_days=100)
    kept = row(job, start_of(today - 3 * DAY, ZONE), *GOOD)
    backend.run_history.put([kept])
    await page_client.sign_in("viewer")
    moved = await page_client.get("/jobs/backup/days")
    assert moved.headers["Location"] == "/jobs/backup?tab=year&view=table"
    paths = ("?tab=year", "?tab=year&view=table", f"/days/{today - 3 * DAY}")
    page, table, day = [await page_client.text(f"/jobs/backup{it}") for it in paths]
    for text in (page, table, day):
        check_html(text)
    cells = {b: a for a, b in re.findall(r'class="(\w+)" href="/jobs/backup/days/([\d-]+)', page)}
    assert {age: cells[str(today - age * DAY)] for age in kinds} == {
        age: kind for age, (kind, _) in kinds.items()
    }
    assert "Days with a successful run: 3 of 401" in table
    assert "1 succeeded, 1 missed" in day
    assert f"/runs/{kept.id}" in day
    assert "deleted the record of 1 run." in day
    assert (await page_client.get("/jobs/backup/days/2027-02-30")).status == 404


@pytest.mark.heavy
async def test_overview_counts_all_failures_and_calls_no_deleted_job_recovered(page_client):
    backend = page_client.backend
    job, now = backend.replica.state.jobs[(await backend.job()).id], backend.clock.now()
    await without_records(backend, [row(job, now - it * MINUTE, *BAD) for it in range(264)])
    gone = replace(job, id="0" * 16, spec=replace(job.spec, name="gone"))
    backend.run_history.put([row(gone, now, *BAD), row(job, now - DAY - MINUTE, *BAD)])
    await page_client.sign_in("viewer")
    text = re.sub(r"<[^>]+>", "", await page_client.text("/"))
    assert re.search(r"Recovered: backup \(264 failed\)\s*Deleted[\w ]+: gone \(1 failed\)", text)


@pytest.mark.heavy
async def test_overview_calls_no_heartbeat_job_recovered_without_a_success(page_client):
    backend = page_client.backend
    job = backend.replica.state.jobs[(await backend.job(script="", heartbeat=True)).id]
    backend.run_history.put([row(job, backend.clock.now(), RunState.MISSED, None)])
    await page_client.sign_in("viewer")
    page = await page_client.text("/")
    assert ("Missed pings" in page, "Recovered" in page) == (True, False)
    assert "There were no failed" not in page
