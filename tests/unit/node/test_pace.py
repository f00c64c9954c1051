"""The work for many runs leaves the event loop to requests in between."""

import asyncio
import threading
from collections import Counter
from unittest import mock

import pytest

from croncord.node import pace
from croncord.node.pace import FifoThrottle
from tests.support.waiting import HANG_SECONDS


async def test_few_proceed_per_round_of_the_loop_and_in_their_order():
    it, rounds, passed = FifoThrottle(), 0, {}

    async def work(number):
        await it.turn()
        passed[number] = rounds

    everybody = asyncio.gather(*map(work, range(100)))
    while not everybody.done():
        rounds += 1
        await asyncio.sleep(0)
    assert list(passed) == list(range(100))
    assert max(Counter(passed.values()).values()) == pace.TASKS_PER_ITERATION


async def test_a_cancelled_waiter_delays_no_other():
    it = FifoThrottle()
    waiting = [asyncio.create_task(it.turn()) for _ in range(60)]
    for task in waiting[::3]:
        await asyncio.sleep(0)
        task.cancel()
    async with asyncio.timeout(HANG_SECONDS):
        await asyncio.wait(waiting)
        await it.turn()
    assert any(task.cancelled() for task in waiting), "some were still waiting"
    assert not any(task.cancelled() for task in waiting[1::3])


async def most_at_once(it):
    """Return the most calls that were in a thread at once, of ten that arrive together."""
    to_thread, at_work, seen = asyncio.to_thread, [], []

    async def counted(work):
        at_work.append(work)
        seen.append(len(at_work))
        await to_thread(work)
        at_work.remove(work)

    with mock.patch.object(asyncio, "to_thread", counted):
        await asyncio.gather(*(it.to_thread(lambda: None) for _ in range(10)))
    return max(seen)


async def test_few_threads_work_at_once_also_after_some_failed(monkeypatch):
    monkeypatch.setattr(pace, "HUNG_SECONDS", 600)
    it = FifoThrottle()
    for _ in range(pace.THREADS + 1):
        with pytest.raises(ZeroDivisionError):
            await it.to_thread(lambda: 1 / 0)
    assert await most_at_once(it) == pace.THREADS


async def test_hanging_threads_delay_no_other_and_make_way_once(monkeypatch):
    it, goes_on = FifoThrottle(), threading.Event()
    hung = asyncio.gather(*(it.to_thread(goes_on.wait) for _ in range(pace.THREADS + 1)))
    await asyncio.sleep(0)
    try:
        async with asyncio.timeout(HANG_SECONDS):
            assert await it.to_thread(lambda: "done") == "done"
    finally:
        goes_on.set()
    await hung
    monkeypatch.setattr(pace, "HUNG_SECONDS", 600)
    assert await most_at_once(it) == pace.THREADS
