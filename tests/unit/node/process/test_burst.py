"""Of runs that are due at once, the starts go before anything else."""

import asyncio
import threading
import time

import pytest

from croncord.node.process import burst, launch_spec
from croncord.node.shim import rundir
from tests.support.waiting import HANG_SECONDS, eventually


@pytest.fixture
def straggler(monkeypatch):
    """The script `slow` is not written before this is set."""
    place, goes_on = launch_spec._place_script, threading.Event()

    def hesitate(here, account, content):
        assert content != b"slow" or goes_on.wait(2 * HANG_SECONDS)
        place(here, account, content)

    monkeypatch.setattr(launch_spec, "_place_script", hesitate)
    monkeypatch.setattr(burst, "PATIENCE_SECONDS", 600)
    yield goes_on
    goes_on.set()


async def begin_slow(bench, instant):
    slow = asyncio.create_task(bench.run("slow", not_before=instant))
    await eventually(lambda: bench.runner.running)
    await asyncio.sleep(0)  # it joins its crowd in its first step
    return slow


async def test_output_and_result_wait_for_the_last_start_and_are_whole(
    bench, straggler, monkeypatch
):
    all_started, waiting = burst.Burst.all_started, []

    async def observed(self):
        waiting.append(self)
        await all_started(self)
        waiting.remove(self)

    monkeypatch.setattr(burst.Burst, "all_started", observed)
    instant = time.monotonic()
    slow = await begin_slow(bench, instant)
    key = await bench.launch("echo quick; exit 3", not_before=instant + 0.001)
    directory = str(bench.runs / launch_spec.directory_name(key))
    await eventually(lambda: rundir.read_json(directory, rundir.RESULT), "the script to end")
    await eventually(lambda: waiting, "the runner to wait for the other start")
    assert key not in bench.logs.held
    straggler.set()
    assert (await bench.runner.wait(key)).exit_code == 3
    assert bench.logs.output(key) == b"quick\n"
    await slow


@pytest.mark.parametrize(("apart_seconds", "patience_seconds"), [(1, 600), (0, 0.1)])
async def test_a_start_that_hangs_delays_only_its_own_burst_and_for_a_limited_time(
    bench, straggler, monkeypatch, apart_seconds, patience_seconds
):
    monkeypatch.setattr(burst, "PATIENCE_SECONDS", patience_seconds)
    instant = time.monotonic()
    slow = await begin_slow(bench, instant - apart_seconds)
    async with asyncio.timeout(HANG_SECONDS):
        assert (await bench.run("exit 3", not_before=instant))[1].exit_code == 3
    assert not slow.done()
    straggler.set()
    await slow


async def test_a_start_that_is_cancelled_before_its_time_waits_for_nothing():
    instant = time.monotonic() + 600
    both = burst.Burst(0.0).joined_by(instant).joined_by(instant)
    both.note_start()
    async with asyncio.timeout(HANG_SECONDS):
        await both.all_started()
    both.note_start()
