"""`?wait=60`: a call that is answered once the run has ended."""

import asyncio
from unittest import mock

import pytest
from waiting import HANG_SECONDS, eventually

START, FOREVER = "/api/v1/jobs/backup/run", {"wait": "600"}


@pytest.fixture(autouse=True)
def short_pause(monkeypatch):
    monkeypatch.setattr("croncord.web.api.waiting._PAUSE_SECONDS", 0.01)


async def end(office, run, state="succeeded", **fields):
    await office.launch(run)
    await office.finish(run, state, **fields)


async def waiting_run(office):
    """Return the id of a run once a request is waiting for its end."""
    runs = office.services.runs
    with mock.patch.object(runs, "has_ended", wraps=runs.has_ended) as has_ended:
        await eventually(lambda: has_ended.call_count > 1, "a request that waits")
    return has_ended.call_args.args[0]


@pytest.mark.parametrize(("state", "exit_code"), [("succeeded", 0), ("failed", 1)])
async def test_who_waits_gets_the_end_in_the_same_call(door, state, exit_code):
    await door.office.job()
    asked = asyncio.create_task(door.ask("POST", START, params=FOREVER))
    await end(door.office, await waiting_run(door.office), state)
    answer = await asked
    run = await answer.json()
    assert (answer.status, run["state"], run["exit_code"]) == (200, state, exit_code)


async def test_who_waited_in_vain_is_told_so_and_looks_again(door):
    await door.office.job()
    answer = await door.ask("POST", START, params={"wait": "1"})
    run = await answer.json()
    assert (answer.status, run["state"]) == (202, "pending")
    again = asyncio.create_task(door.ask("GET", answer.headers["Location"], params=FOREVER))
    assert await waiting_run(door.office) == run["id"]
    await end(door.office, run["id"])
    assert (await (await again).json())["state"] == "succeeded"


async def test_a_run_that_ended_is_told_at_once(door):
    await door.office.job()
    run = (await door.office.run()).id
    await end(door.office, run)
    async with asyncio.timeout(HANG_SECONDS):
        answer = await door.ask("GET", f"/api/v1/runs/{run}", params=FOREVER)
    assert (await answer.json())["state"] == "succeeded"


@pytest.mark.parametrize("wait", ["-1", "3601", "a minute", "1.5"])
async def test_a_wait_that_makes_no_sense_starts_nothing(door, wait):
    await door.office.job()
    assert await door.wrong_fields("POST", START, params={"wait": wait}) == ["wait"]
    assert not door.office.replica.state.open_runs


async def test_a_node_that_stops_answers_who_waits(door):
    await door.office.job()
    asked = asyncio.create_task(door.ask("POST", START, params=FOREVER))
    await waiting_run(door.office)
    async with asyncio.timeout(HANG_SECONDS):
        await door.client.app.shutdown()
        assert (await asked).status == 202
