"""Long work yields to the event loop, and all of it shares one time slice per iteration."""

import asyncio

import pytest

from croncord.pacing import SLICE_SECONDS, checkpoint, paced


@pytest.fixture
async def spend(monkeypatch):
    """Stop the loop's clock; the returned function advances it by a share of the slice."""
    loop = asyncio.get_running_loop()
    now = [loop.time()]
    monkeypatch.setattr(loop, "time", lambda: now[0])

    def advance(share):
        now[0] += share * SLICE_SECONDS

    return advance


async def steps_per_iteration(tasks, done):
    counts = []
    while not all(task.done() for task in tasks):
        before = len(done)
        await asyncio.sleep(0)
        counts.append(len(done) - before)
    return counts


@pytest.mark.usefixtures("spend")
async def test_checkpoint_never_suspends_while_time_stands_still():
    ran = []
    asyncio.get_running_loop().call_soon(ran.append, "callback")
    assert len([it async for it in paced(range(1000))]) == 1000
    assert ran == []


@pytest.mark.parametrize("workers", [1, 10])
async def test_all_long_work_shares_one_slice_per_iteration(spend, workers):
    done = []

    async def work(name):
        async for _ in paced(range(30)):
            spend(0.4)
            done.append(name)

    tasks = [asyncio.create_task(work(name)) for name in range(workers)]
    assert max(await steps_per_iteration(tasks, done)) == 3
    assert len(done) == 30 * workers
    assert set(done[: 3 * (workers + 1)]) == set(range(workers))


async def test_cancelled_waiter_does_not_block_the_others(spend):
    async def work():
        for _ in range(5):
            await checkpoint()
            spend(2)

    first, second, third = (asyncio.create_task(work()) for _ in range(3))
    await asyncio.sleep(0)
    second.cancel()
    for _ in range(30):
        await asyncio.sleep(0)
    assert (first.result(), second.cancelled(), third.result()) == (None, True, None)
