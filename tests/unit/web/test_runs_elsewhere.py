"""A job that runs outside of the cluster reports by a secret address: rows, trouble, silence."""

from datetime import UTC, datetime, timedelta
from urllib.parse import urlsplit

import pytest
from sample_services import Office, fast_directory
from web_clients import door_to

from croncord.clock import ManualClock
from croncord.domain.notify_rules import is_overdue

NOON = datetime(2026, 11, 24, 12, 0, tzinfo=UTC)


@pytest.fixture
async def door():
    with fast_directory() as path:
        office = await Office.open(path, clock=ManualClock(NOON))
        async with door_to(office) as door:
            yield door
        await office.close()


async def make(door):
    """Make a job that runs elsewhere; returns the path of its address."""
    await door.office.job("dump", expect_within_seconds=3600)
    await door.office.job("after", after=[{"job": "dump"}])
    sent = {"name": "host", "purpose": "report"}
    answer = await door.ask("POST", "/api/v1/jobs/dump/addresses", json=sent)
    return urlsplit((await answer.json())["url"]).path


async def say(door, path, event=""):
    return (await door.ask("POST", f"{path}{event}", role=None)).status


async def rows(door, job="dump"):
    return (await door.get("/api/v1/runs", params={"job": job}))["items"]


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
async def test_each_end_has_a_row(door, event, state, exit_code):
    path = await make(door)
    assert await say(door, path, "/start") == 204
    assert await rows(door) == []
    await door.office.clock.advance(90)
    assert await say(door, path, event) == 204
    (row,) = await rows(door)
    assert (row["state"], row["exit_code"], row["duration_ms"]) == (state, exit_code, 90_000)
    assert (row["trigger"], row["by"], row["node"]) == ("elsewhere", "address:host", None)
    (next_row,) = await rows(door, "after")
    assert next_row["state"] == ("pending" if state == "succeeded" else "skipped")


async def test_an_end_without_a_beginning_has_a_row_too(door):
    path = await make(door)
    for _ in range(2):
        await door.office.clock.advance(60)
        await say(door, path)
    found = await rows(door)
    assert [(row["state"], row["duration_ms"]) for row in found] == [("succeeded", None)] * 2


async def test_silence_is_noticed_and_ends_with_the_next_success(door):
    path, state = await make(door), door.office.replica.state
    job = state.job_named("dump")

    def overdue():
        return is_overdue(job, state.watches[job.id], door.office.clock.now())

    await door.office.clock.advance(timedelta(hours=2).total_seconds())
    assert overdue()
    await say(door, path, "/start")
    await say(door, path, "/1")
    assert overdue()
    await door.office.clock.advance(1)
    await say(door, path, "/0")
    assert not overdue()


@pytest.mark.parametrize("event", ["/256", "/-1", "/done", "/%F0%9F%98%80", "/1.0"])
async def test_another_word_is_refused(door, event):
    path = await make(door)
    assert await say(door, path, event) == 422
    assert await rows(door) == []


async def test_an_address_does_only_what_it_is_for(door):
    path = await make(door)
    assert await say(door, path.replace("/ping/", "/start/")) == 404
    answer = await door.ask("POST", "/api/v1/jobs/dump/addresses", json={"name": "ci"})
    starts = urlsplit((await answer.json())["url"]).path
    assert await say(door, starts.replace("/start/", "/ping/")) == 404
    assert not door.office.replica.state.open_runs


async def test_its_page_and_its_reasons_can_be_read(door):
    path = await make(door)
    await say(door, path, "/start")
    await door.office.clock.advance(5)
    await say(door, path, "/3")
    told = await door.get("/api/v1/jobs/dump/why", params={"at": "2026-11-24T12:00:00Z"})
    text = " ".join(step["text"] for step in told["sentences"])
    assert "address:host reported the result" in text
    assert "None" not in text
