"""A job that runs outside of the cluster reports by a secret address: rows, trouble, silence."""

import asyncio
from datetime import UTC, datetime, timedelta
from urllib.parse import urlsplit

import pytest

from croncord.domain.notifications.routing import is_overdue
from croncord.errors import StoreError
from croncord.features.heartbeats.service import BODY_BYTES_MAX
from croncord.protocol.log_frames import gap_marker
from tests.support.backend.services import Backend, fast_directory
from tests.support.manual_clock import ManualClock
from tests.support.waiting import eventually
from tests.support.web.api_client import api_client

pytestmark = pytest.mark.heavy

NOON = datetime(2026, 11, 24, 12, 0, tzinfo=UTC)


@pytest.fixture
async def api():
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(NOON))
        async with api_client(backend) as api:
            yield api
        await backend.close()


async def make(api):
    """Make a job that runs elsewhere; returns the path of its address."""
    await api.backend.job("dump", expect_within_seconds=3600)
    await api.backend.job("after", after=[{"job": "dump"}])
    sent = {"name": "host", "purpose": "report"}
    answer = await api.ask("POST", "/api/v1/jobs/dump/addresses", json=sent)
    return urlsplit((await answer.json())["url"]).path


async def echo(api, path, event=""):
    return (await api.ask("POST", f"{path}{event}", role=None)).status


async def rows(api, job="dump"):
    return (await api.get("/api/v1/runs", params={"job": job}))["items"]


@pytest.mark.parametrize(
    ("event", "state", "exit_code"),
    [
        ("", "succeeded", None),
        ("/success", "succeeded", None),
        ("/0", "succeeded", 0),
        ("/failure", "failed", None),
        ("/3", "failed", 3),
        ("/255", "failed", 255),
    ],
)
async def test_each_end_has_a_run_record(api, event, state, exit_code):
    path = await make(api)
    assert await echo(api, path, "/start") == 200
    assert await rows(api) == []
    await api.backend.clock.advance(90)
    assert await echo(api, path, event) == 200
    (row,) = await rows(api)
    assert (row["state"], row["exit_code"], row["duration_ms"]) == (state, exit_code, 90_000)
    assert (row["trigger"], row["by"], row["node"]) == ("elsewhere", "address:host", None)
    (next_row,) = await rows(api, "after")
    assert next_row["state"] == ("pending" if state == "succeeded" else "skipped")


async def test_an_end_without_a_start_has_a_run_record_too(api):
    path = await make(api)
    for _ in range(2):
        await api.backend.clock.advance(60)
        await echo(api, path)
    found = await rows(api)
    assert [(row["state"], row["duration_ms"]) for row in found] == [("succeeded", None)] * 2


async def test_silence_is_noticed_and_ends_with_the_next_success(api):
    path, state = await make(api), api.backend.replica.state
    job = state.job_named("dump")

    def overdue():
        return is_overdue(job, state.watches[job.id], api.backend.clock.now())

    await api.backend.clock.advance(timedelta(hours=2).total_seconds())
    assert overdue()
    await echo(api, path, "/start")
    await echo(api, path, "/1")
    assert overdue()
    await api.backend.clock.advance(1)
    await echo(api, path, "/0")
    assert not overdue()


@pytest.mark.parametrize("event", ["/4294967296", "/-2147483649", "/done", "/%F0%9F%98%80", "/1.0"])
async def test_another_word_is_refused(api, event):
    path = await make(api)
    assert await echo(api, path, event) == 422
    assert await rows(api) == []


async def test_a_ping_url_does_only_what_it_is_for(api):
    path = await make(api)
    assert await echo(api, path.replace("/ping/", "/start/")) == 404
    answer = await api.ask("POST", "/api/v1/jobs/dump/addresses", json={"name": "ci"})
    starts = urlsplit((await answer.json())["url"]).path
    assert await echo(api, starts.replace("/start/", "/ping/")) == 404
    assert not api.backend.replica.state.open_runs


async def test_its_page_and_its_reasons_can_be_read(api):
    path = await make(api)
    await echo(api, path, "/start")
    await api.backend.clock.advance(5)
    await echo(api, path, "/3")
    told = await api.get("/api/v1/jobs/dump/why", params={"at": "2026-11-24T12:00:00Z"})
    text = " ".join(step["text"] for step in told["sentences"])
    assert "address:host reported the result" in text
    assert "None" not in text


async def log_of(api, run):
    answer = await api.ask("GET", f"/api/v1/runs/{run['id']}/log")
    assert answer.status == 200
    return await answer.read()


@pytest.mark.parametrize(
    ("method", "ending", "state", "exit_code"),
    [
        ("GET", "", "succeeded", None),
        ("HEAD", "", "succeeded", None),
        ("GET", "/", "succeeded", None),
        ("POST", "/", "succeeded", None),
        ("POST", "?create=1&other=x&other=y", "succeeded", None),
        ("POST", "/0?rid=728b3763-ea80-4113-9fc0-f49b3adf226a", "succeeded", 0),
        ("POST", "/fail", "failed", None),
        ("HEAD", "/fail", "failed", None),
        ("GET", "/fail/", "failed", None),
        ("POST", "/256", "failed", 256),
        ("POST", "/-1", "failed", -1),
        ("POST", "/3221225477", "failed", 3221225477),
        ("GET", "/-1073741819", "failed", -1073741819),
    ],
)
async def test_requests_of_healthchecks_clients_get_200(api, method, ending, state, exit_code):
    answer = await api.ask(method, await make(api) + ending, role=None)
    assert (answer.status, await answer.text()) == (200, "" if method == "HEAD" else "OK")
    assert answer.headers["Cache-Control"] == "no-store"
    assert answer.headers["Ping-Body-Limit"] == str(BODY_BYTES_MAX)
    assert [(row["state"], row["exit_code"]) for row in await rows(api)] == [(state, exit_code)]


async def test_overlapping_runs_get_their_own_durations_and_repeated_pings_count_once(api):
    path = await make(api)
    for event in ("start?rid=a", "start?rid=b", "start?rid=a", "0?rid=a", "0?rid=a", "3?rid=b"):
        await echo(api, path, f"/{event}")
        await api.backend.clock.advance(10)
    await echo(api, path, "/fail?rid=b")
    found = [(row["state"], row["duration_ms"]) for row in await rows(api)]
    assert found == [("failed", 40_000), ("succeeded", 30_000)]
    assert len(await rows(api, "after")) == 2


async def test_a_reused_run_id_loses_no_result(api):
    path = await make(api)
    for pause, event in ((0, "0"), (1, "1"), (3600, "1"), (1, "start"), (1, "1")):
        await api.backend.clock.advance(pause)
        await echo(api, path, f"/{event}?rid=host")
    assert [row["state"] for row in await rows(api)] == ["failed"] * 3 + ["succeeded"]


async def test_results_in_the_same_millisecond_are_separate_runs(api):
    path = await make(api)
    await asyncio.gather(echo(api, path, "/0"), echo(api, path, "/1"))
    assert sorted(row["state"] for row in await rows(api)) == ["failed", "succeeded"]


@pytest.mark.parametrize(
    "content_type",
    ["text/plain", "application/json", "application/x-www-form-urlencoded", "multipart/form-data"],
)
async def test_the_body_becomes_the_log(api, content_type):
    path, body = await make(api), b"dumping \xff\nERROR: disk full\n"
    await api.ask("POST", f"{path}/1", role=None, data=body, headers={"Content-Type": content_type})
    (row,) = await rows(api)
    assert await log_of(api, row) == body
    assert (row["log"]["bytes"], row["log"]["complete"]) == (len(body), True)
    assert row["excerpt"].endswith("\nERROR: disk full")
    found = await api.get("/api/v1/logs/search", params={"q": "disk full"})
    assert len(found["items"]) == 1


async def test_messages_precede_the_body_in_the_log_of_their_run(api):
    path = await make(api)
    for event, text in (
        ("log", "early"),
        ("start?rid=a", "begin a"),
        ("start?rid=b", ""),
        ("log?rid=b", "half of b"),
        ("log?rid=a", "half of a\n"),
        ("0?rid=a", f"+ curl {path}"),
        ("0?rid=b", ""),
    ):
        await api.backend.clock.advance(1)
        assert (await api.ask("POST", f"{path}/{event}", role=None, data=text)).status == 200
    masked = path.rpartition("/")[0] + "/***"
    assert [(await log_of(api, row)).decode() for row in await rows(api)] == [
        "half of b\n",
        f"early\nbegin a\nhalf of a\n+ curl {masked}",
    ]


async def test_a_run_that_many_newer_runs_overtook_gets_its_log(api):
    path = await make(api)
    await echo(api, path, "/start?rid=slow")
    for _ in range(6):
        await api.backend.clock.advance(1)
        await echo(api, path)
    await api.ask("POST", f"{path}/0?rid=slow", role=None, data="done")
    assert await log_of(api, (await rows(api))[-1]) == b"done"


async def test_the_end_of_a_large_body_is_kept(api):
    path, body = await make(api), b"x" * 3 * BODY_BYTES_MAX + b"\nlast line\n"
    assert (await api.ask("POST", f"{path}/1", role=None, data=body)).status == 200
    (row,) = await rows(api)
    assert await log_of(api, row) == gap_marker(len(body) - BODY_BYTES_MAX) + body[-BODY_BYTES_MAX:]
    assert row["log"]["truncated_bytes"] == len(body) - BODY_BYTES_MAX


async def test_a_body_that_cannot_be_decompressed_does_not_lose_the_ping(api):
    path, headers = await make(api), {"Content-Encoding": "gzip", "Connection": "close"}
    await api.ask("POST", f"{path}/1", role=None, data=b"not gzip", headers=headers)
    assert [row["state"] for row in await rows(api)] == ["failed"]


async def test_a_sender_that_disconnects_during_the_body_does_not_lose_the_ping(api):
    path, server = await make(api), api.client.server
    _, writer = await asyncio.open_connection(server.host, server.port)
    writer.write(
        f"POST {path}/1 HTTP/1.1\r\nHost: localhost\r\nContent-Length: 99\r\n\r\nhalf".encode()
    )
    writer.close()
    await writer.wait_closed()
    state = api.backend.replica.state
    (run,) = await eventually(lambda: state.recent.get(state.job_named("dump").id))
    assert run.state == "failed"


async def test_a_failing_log_store_does_not_lose_the_ping(api, monkeypatch):
    async def fail(*_args, **_options):
        raise StoreError("the disk is full")

    path = await make(api)
    monkeypatch.setattr(api.backend.logs.local, "begin", fail)
    assert (await api.ask("POST", f"{path}/1", role=None, data="no space")).status == 200
    (row,) = await rows(api)
    assert (row["state"], row["excerpt"], await log_of(api, row)) == ("failed", "no space", b"")


async def test_the_daemon_log_does_not_contain_the_key(api, caplog):
    path = await make(api)
    caplog.set_level("INFO", logger="croncord")
    for method, ending in (("GET", "/"), ("HEAD", "/fail?rid=a"), ("GET", "/x"), ("PUT", "")):
        await api.ask(method, path + ending, role=None)
    assert caplog.text.count("/api/v1/ping/") == 4
    assert path.rpartition("/")[2] not in caplog.text


async def test_the_version_history_shows_a_deadline_that_was_added_and_removed(api):
    await make(api)
    for value in ("2h", None):
        await api.ask("PATCH", "/api/v1/jobs/dump", json={"must_end_by": value})
    versions = (await api.get("/api/v1/jobs/dump/versions"))["items"]
    assert [it["changed"] for it in versions] == [["must_end_by"], ["must_end_by"], []]
