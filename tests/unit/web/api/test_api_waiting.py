"""`?wait=60`: a call that is answered once the run has ended."""

import asyncio
from unittest import mock

import pytest

from tests.support.waiting import HANG_SECONDS, eventually

START, FOREVER = "/api/v1/jobs/backup/run", {"wait": "600"}


@pytest.fixture(autouse=True)
def short_pause(monkeypatch):
    monkeypatch.setattr("croncord.web.api.waiting._PAUSE_SECONDS", 0.01)


async def end(backend, run, state="succeeded", **fields):
    await backend.launch(run)
    await backend.finish(run, state, **fields)


async def waiting_run(backend):
    """Return the id of a run once a request is waiting for its end."""
    runs = backend.services.runs
    with mock.patch.object(runs, "has_ended", wraps=runs.has_ended) as has_ended:
        await eventually(lambda: has_ended.call_count > 1, "a request that waits")
    return has_ended.call_args.args[0]


@pytest.mark.parametrize(("state", "exit_code"), [("succeeded", 0), ("failed", 1)])
async def test_a_waiting_caller_gets_the_result_in_the_same_call(api, state, exit_code):
    await api.backend.job()
    asked = asyncio.create_task(api.ask("POST", START, params=FOREVER))
    await end(api.backend, await waiting_run(api.backend), state)
    answer = await asked
    run = await answer.json()
    assert (answer.status, run["state"], run["exit_code"]) == (200, state, exit_code)


async def test_a_wait_that_times_out_says_so_and_can_be_repeated(api):
    await api.backend.job()
    answer = await api.ask("POST", START, params={"wait": "1"})
    run = await answer.json()
    assert (answer.status, run["state"]) == (202, "pending")
    again = asyncio.create_task(api.ask("GET", answer.headers["Location"], params=FOREVER))
    assert await waiting_run(api.backend) == run["id"]
    await end(api.backend, run["id"])
    assert (await (await again).json())["state"] == "succeeded"


async def test_a_finished_run_is_returned_at_once(api):
    await api.backend.job()
    run = (await api.backend.run()).id
    await end(api.backend, run)
    async with asyncio.timeout(HANG_SECONDS):
        answer = await api.ask("GET", f"/api/v1/runs/{run}", params=FOREVER)
    assert (await answer.json())["state"] == "succeeded"


@pytest.mark.parametrize("wait", ["-1", "3601", "a minute", "1.5"])
async def test_a_wait_that_makes_no_sense_starts_nothing(api, wait):
    await api.backend.job()
    assert await api.wrong_fields("POST", START, params={"wait": wait}) == ["wait"]
    assert not api.backend.replica.state.open_runs


async def test_a_node_that_stops_answers_waiting_callers(api):
    await api.backend.job()
    asked = asyncio.create_task(api.ask("POST", START, params=FOREVER))
    await waiting_run(api.backend)
    async with asyncio.timeout(HANG_SECONDS):
        await api.client.app.shutdown()
        assert (await asked).status == 202
