"""The consensus thread measures how long the event loop does not respond."""

import asyncio

import pytest

from croncord.raft.loop_watch import BEAT_SECONDS, STEP_SECONDS_MAX, LoopWatch
from tests.support.builders import NOON
from tests.support.manual_clock import ManualClock

TICK_SECONDS = 0.05


class Process:
    """A consensus thread and an event loop that run only when the test says so."""

    def __init__(self):
        self.loop_clock = ManualClock(NOON)
        self.now = 100.0
        self.watch = LoopWatch()

    async def run(self, seconds, *, is_stalled):
        for _ in range(round(seconds / TICK_SECONDS)):
            self.now += TICK_SECONDS
            if not is_stalled:
                await self.loop_clock.advance(TICK_SECONDS)
            lag = self.watch.lag_seconds(self.now)
        return lag


@pytest.fixture
async def process():
    started = Process()
    beating = asyncio.create_task(started.watch.run(started.loop_clock))
    await asyncio.sleep(0)
    yield started
    beating.cancel()
    await asyncio.wait([beating])


async def test_the_lag_grows_during_a_stall_and_ends_with_it(process):
    for _ in range(100):
        assert await process.run(TICK_SECONDS, is_stalled=False) == pytest.approx(0)
    assert await process.run(4, is_stalled=True) == pytest.approx(3.75, abs=0.3)
    assert await process.run(BEAT_SECONDS + TICK_SECONDS, is_stalled=False) == pytest.approx(0)


async def test_a_freeze_of_the_whole_process_is_not_a_stall(process):
    before = await process.run(1, is_stalled=True)
    process.now += 3600
    lag = await process.run(TICK_SECONDS, is_stalled=True)
    assert lag == pytest.approx(before + STEP_SECONDS_MAX)


async def test_startup_is_not_a_stall():
    assert await Process().run(60, is_stalled=True) == 0


async def test_loading_a_snapshot_is_not_a_stall(process):
    await process.run(TICK_SECONDS, is_stalled=True)
    with process.watch.paused():
        assert await process.run(60, is_stalled=True) == 0
    assert await process.run(1, is_stalled=True) == pytest.approx(1 - BEAT_SECONDS)
