"""Heartbeat jobs expect pings, and the cluster never runs them."""

import json
from datetime import UTC, datetime
from urllib.parse import urlsplit

import pytest

from croncord.domain.heartbeats import expected_ping
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.jobs.validation import read_job
from croncord.domain.notifications.model import AlertState
from croncord.errors import Invalid
from croncord.features.notifications.alerts.missed_pings import PER_JOB_MAX, MissedPings
from croncord.features.notifications.alerts.missed_runs import Expectations
from croncord.features.notifications.alerts.sla import Deadlines
from croncord.features.notifications.notifier import alarms
from croncord.jobfiles.plan import work_of
from croncord.state.heartbeats import RecordMissedPings
from tests.support.backend.services import Backend, fast_directory
from tests.support.manual_clock import ManualClock
from tests.support.web.api_client import api_client
from tests.support.web.page_client import open_pages

pytestmark = pytest.mark.heavy

NOON = datetime(2026, 11, 24, 12, 0, tzinfo=UTC)
DUMP = {"name": "dump", "heartbeat": True, "schedule": "0 13 * * *", "ping_grace": "10m"}
JOB = "/api/v1/jobs/dump"


@pytest.fixture
async def api():
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(NOON))
        async with api_client(backend) as api:
            yield api
        await backend.close()


async def create(api, fields=DUMP):
    """Return the path of the new job's ping URL."""
    assert (await api.ask("POST", "/api/v1/jobs", json=fields)).status == 201
    answer = await api.ask("POST", f"{JOB}/addresses", json={"name": "a", "purpose": "report"})
    return urlsplit((await answer.json())["url"]).path


async def status_after(api, seconds):
    """Let the leader check the job later, and return its listed problems and next ping."""
    backend, state = api.backend, api.backend.replica.state
    await backend.clock.advance(seconds)
    now = backend.clock.now()
    if command := alarms(state, now, Expectations(), Deadlines(), term=state.term, by="node:n1"):
        await backend.do(command)
    (job,) = (await api.get("/api/v1/jobs?q=dump"))["items"]
    return [it["kind"] for it in job.get("problems", ())], job.get("next_ping", {}).get("at", "")[
        5:16
    ]


@pytest.mark.parametrize(
    ("schedule", "success", "expected"),
    [
        ("0 3 * * *", "01-10T02:59:30+01", "01-11T03:00+01"),
        ("0 3 * * *", "01-10T02:58:00+01", "01-10T03:00+01"),
        ("* * * * *", "01-10T03:00:50+01", "01-10T03:01+01"),
        ("* * * * *", "01-10T03:00:58+01", "01-10T03:02+01"),
        ("0 3 * * 1-5", "01-09T03:05:00+01", "01-12T03:00+01"),
        ("30 2 * * *", "03-28T02:31:00+01", "03-29T03:00+02"),
        ("30 2 * * *", "10-25T02:31:00+02", "10-26T02:30+01"),
    ],
)
def test_next_ping_allows_for_clock_skew_weekends_and_dst(schedule, success, expected):
    spec = read_job(DUMP | {"schedule": schedule, "timezone": "Europe/Berlin"})
    since = datetime.fromisoformat(f"2026-{success}").astimezone(UTC)
    job = Timetable.if_saved(spec, None, {}, since).job
    assert job.next_due is None
    assert expected_ping(job, AlertState(since=since), {}).at == datetime.fromisoformat(
        f"2026-{expected}"
    )


@pytest.mark.parametrize(
    ("fields", "name"),
    [
        ({"script": "true"}, "script"),
        ({"after": ["other"]}, "after"),
        ({"target": {"on_boot": True}}, "target.on_boot"),
        ({"schedule": "H 3 * * *"}, "schedule"),
        ({"schedule": "@after-end 5m"}, "schedule"),
        ({"schedule": " @EVERY 5m"}, "schedule"),
        ({"expect_within": "1h"}, "expect_within_seconds"),
        ({"schedule": "@manual"}, "ping_grace_seconds"),
        ({"heartbeat": False, "script": "true"}, "ping_grace_seconds"),
    ],
)
def test_settings_without_effect_are_rejected_by_name(fields, name):
    with pytest.raises(Invalid) as caught:
        read_job(DUMP | fields)
    assert [it.field for it in caught.value.errors] == [name]


def test_a_source_does_not_take_one_heartbeat_job_for_another():
    assert work_of(read_job(DUMP)) != work_of(read_job(DUMP | {"name": "other"}))


async def test_a_job_is_late_from_the_end_of_its_grace_time_until_a_success(api):
    url = await create(api)
    assert await status_after(api, 4199) == ([], "11-24T13:00")
    await api.ask("POST", f"{url}/start", role=None)
    assert await status_after(api, 2) == (["late"], "11-24T13:00")
    why = await api.get(f"{JOB}/why", params={"at": "2026-11-24T13:00"})
    assert why["summary"] == "No run has been reported for 2026-11-24 13:00:00 UTC."
    await api.ask("POST", url, role=None)
    assert await status_after(api, 7200) == ([], "11-25T13:00")


async def test_the_grace_time_extends_a_period(api):
    await create(api, DUMP | {"schedule": "@manual", "expect_within": "1h"})
    assert await status_after(api, 4199) == ([], "11-24T13:00")
    assert await status_after(api, 2) == (["late"], "11-24T13:00")


async def test_no_ping_is_expected_before_an_edit_during_a_pause_or_on_a_holiday(api):
    await api.backend.put_calendar("holidays", {"dates": ["11-26"]})
    await create(api, DUMP | {"calendars": ["holidays"]})
    await api.backend.clock.advance(3000)
    await api.ask("PATCH", JOB, json={"schedule": "10 12 * * *"})
    assert await status_after(api, 3000) == ([], "11-25T12:10")
    await api.ask("POST", f"{JOB}/pause")
    assert await status_after(api, 86400) == ([], "")
    await api.ask("POST", f"{JOB}/resume")
    assert await status_after(api, 86400) == ([], "11-27T12:10")


async def test_a_converted_job_keeps_its_ping_url_and_rejects_every_start(api):
    url = await create(api, {"name": "dump", "script": "exit 1", "schedule": "0 13 * * *"})
    hook = await (await api.ask("POST", f"{JOB}/addresses", json={"name": "ci"})).json()
    await api.ask("PATCH", JOB, json={"heartbeat": True, "script": ""})
    await api.ask("POST", f"{url}/1", role=None)
    job = await api.get(JOB)
    assert job["next_run"] is None
    run = f"/api/v1/runs/{job['last_run']['id']}"
    for path, body in {
        f"{JOB}/run": {},
        f"{JOB}/backfill": {"since": "2026-11-01T00:00:00Z", "until": "2026-11-03T00:00:00Z"},
        f"{JOB}/addresses": {"name": "new"},
        f"{run}/rerun": None,
        f"{run}/continue": {},
        "/api/v1/jobs:try": DUMP,
        urlsplit(hook["url"]).path: {},
    }.items():
        answer = await api.ask("POST", path, json=body)
        assert (answer.status, "is a heartbeat job" in await answer.text()) == (409, True), path
    await api.ask("PATCH", JOB, json={"heartbeat": False, "script": "true"})
    assert (await api.get(JOB))["next_run"].startswith("2026-11-24T13:00")


async def test_a_job_with_a_queued_run_is_not_converted(api):
    await api.backend.job("dump")
    await api.ask("POST", f"{JOB}/run")
    answer = await api.ask("PUT", JOB, json=DUMP)
    assert (answer.status, "active runs" in await answer.text()) == (409, True)


@pytest.mark.parametrize("fields", [DUMP, {"name": "dump", "script": "exit 1"}])
async def test_a_bulk_rerun_skips_external_runs(api, fields):
    await api.ask("POST", f"{await create(api, fields)}/1", role=None)
    answer = await api.ask("POST", "/api/v1/failures:rerun", json={"job": "dump"})
    assert "runs outside CronCord" in await answer.text()
    assert not api.backend.replica.state.open_runs


@pytest.mark.full
async def test_no_page_offers_to_rerun_external_failures(api):
    await api.ask("POST", f"{await create(api)}/1", role=None, data="disk full")
    await api.ask("PATCH", JOB, json={"name": "other"})
    url = await create(api, {"name": "dump", "script": "exit 1"})
    await api.ask("POST", f"{url}/1", role=None, data="disk full")
    run = (await api.get(JOB))["last_run"]["id"]
    async with open_pages(api.backend) as pages:
        await pages.sign_in()
        for path in (f"/runs/{run}", "/jobs/other", "/failures"):
            page = await pages.text(path)
            assert "disk full" in page
            assert '/rerun"' not in page, path


def test_the_cli_returns_a_ping_url_and_converts_the_job(croncord, node):
    out = croncord("job", "create", "dump", "--heartbeat", "--expect-within", "1h", "--json")[1]
    assert "/api/v1/ping/" in json.loads(out)["ping_url"]
    out = croncord("job", "edit", "dump", "--schedule", "@daily", "--ping-grace", "5m")[1]
    assert "Next ping expected" in out
    assert "late after" in croncord("job", "show", "dump")[1]
    assert "skipped" in croncord("job", "run", "dump", "--dry-run")[1]
    assert "Next run" in croncord("job", "edit", "dump", "--no-heartbeat", "--command", "true")[1]


async def missed_after(api, seconds):
    """Let the leader record missed pings later, twice. Return all their runs, oldest first."""
    await status_after(api, seconds)
    state, now = api.backend.replica.state, api.backend.clock.now()
    pings = MissedPings().unrecorded(state, now)
    for _ in range(2):
        await api.backend.do(RecordMissedPings(at=now, by="node:n1", term=state.term, pings=pings))
    assert not MissedPings().unrecorded(state, now)
    return (await api.get("/api/v1/runs?state=missed&limit=200"))["items"][::-1]


@pytest.mark.parametrize(
    "fields", [{"schedule": "0 * * * *"}, {"schedule": "@manual", "expect_within": "1h"}]
)
async def test_each_missed_ping_is_recorded_without_other_effects(api, fields):
    url, state = await create(api, DUMP | fields), api.backend.replica.state
    await api.ask("POST", url, role=None)
    await api.backend.job("cleanup", after=[{"job": "dump", "on": "always"}])
    assert await missed_after(api, 4199) == []
    assert len(await missed_after(api, 2)) == 1
    runs = await missed_after(api, 7200)
    assert [it["nominal_time"][11:16] for it in runs] == ["13:00", "14:00", "15:00"]
    assert (len(state.failures), len(state.open_runs)) == (0, 0)
    why = await api.get(f"{JOB}/why")
    assert "succeeded" not in why["summary"]
    assert why["next"]["text"].startswith("The job is late until")
    why = await api.get(f"{JOB}/why", params={"at": "2026-11-24T14:00"})
    assert why["summary"] == "The run was missed: no success ping arrived in time."
    await api.ask("POST", f"{JOB}/pause")
    assert await missed_after(api, 7200) == runs


async def test_a_reported_failure_is_not_also_a_missed_ping(api):
    url = await create(api)
    await api.backend.clock.advance(3660)
    await api.ask("POST", f"{url}/1", role=None)
    assert await missed_after(api, 3600) == []
    assert len(await missed_after(api, 86400)) == 1


async def test_a_shorter_period_records_no_missed_pings_in_the_past(api):
    await create(api, {"name": "dump", "heartbeat": True, "expect_within": "26h"})
    await api.backend.clock.advance(36000)
    await api.ask("PATCH", JOB, json={"expect_within_seconds": 60})
    assert len(await missed_after(api, 61)) == 1


async def test_only_the_latest_missed_pings_of_a_long_outage_are_recorded(api):
    await create(api, DUMP | {"schedule": "*/5 * * * *"})
    runs = await missed_after(api, 3 * 86400 + 1)
    assert len(runs) <= PER_JOB_MAX
    assert "between 2026-11-24 12:05:00 UTC and this run" in runs[0]["detail"]
    assert runs[-1]["nominal_time"].startswith("2026-11-27T11:50")


@pytest.mark.full
async def test_the_overview_lists_a_late_job_as_recovered_only_after_a_success(api):
    url = await create(api)
    (run,) = await missed_after(api, 4201)
    async with open_pages(api.backend) as pages:
        await pages.sign_in()
        assert "ran outside" not in await pages.text(f"/runs/{run['id']}")
        assert "no success ping arrived in time" in await pages.text("/jobs/dump")
        assert "started externally" not in await pages.text("/runs")
        assert "Recovered:" not in await pages.text("/")
        await api.ask("POST", url, role=None)
        assert "Recovered:" in await pages.text("/")


def test_a_rejected_conversion_names_the_option_that_resets_a_setting():
    with pytest.raises(Invalid, match="--overlap skip"):
        read_job(DUMP | {"overlap": "allow"})
