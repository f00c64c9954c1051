"""Long work yields to the event loop, and all of it shares one time slice per iteration."""

import asyncio

import pytest

from croncord.clock.pacing import READ_BURST_SECONDS, SLICE_SECONDS, ReadBudget, checkpoint, paced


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


async def read(budget, caller, slices, work):
    await budget.admit(caller)
    with budget.charged():
        for _ in range(slices):
            await checkpoint()
            work(caller)


async def run_all(tasks, spend):
    """Run the tasks to their end; time passes whenever nothing else can happen."""
    idle = 0
    while not all(task.done() for task in tasks):
        before = asyncio.get_running_loop().time()
        for _ in range(4):
            await asyncio.sleep(0)
        if asyncio.get_running_loop().time() == before:
            spend(0.25)
            idle += 0.25
    return idle


async def test_reads_use_half_of_the_time_and_one_slice_per_iteration(spend):
    budget, done = ReadBudget(), []

    def work(caller):
        spend(1.01)
        done.append(caller)

    tasks = [asyncio.create_task(read(budget, str(number), 10, work)) for number in range(100)]
    counting = asyncio.create_task(steps_per_iteration(tasks, done))
    idle = await run_all(tasks, spend)
    assert max(await counting) == 1
    burst = READ_BURST_SECONDS / SLICE_SECONDS
    assert idle == pytest.approx(len(done) - burst, rel=0.05)
    assert len(set(done[:100])) < 20, "only a few reads are in progress at once"


async def test_a_single_short_read_never_pauses(spend):
    task = asyncio.create_task(read(ReadBudget(), "ada", 20, lambda _: spend(1.01)))
    assert await run_all([task], spend) <= 0.25


async def test_neither_a_flood_nor_long_reads_keep_another_caller_waiting(spend):
    budget, done = ReadBudget(), []

    def work(caller):
        spend(1.01)
        done.append(caller)

    reads = [("search", 200)] * 2 + [("flood", 1)] * 100 + [("ada", 1)]
    tasks = [asyncio.create_task(read(budget, *each, work)) for each in reads]
    await asyncio.sleep(0)
    assert budget.queued > 100
    await run_all(tasks, spend)
    assert done.index("ada") < 10
    assert budget.queued == 0


async def test_cancelled_reads_do_not_block_the_others(spend):
    budget, done = ReadBudget(), []

    def work(caller):
        spend(1.01)
        done.append(caller)

    tasks = [asyncio.create_task(read(budget, caller, 3, work)) for caller in "aabbcd"]
    for task in tasks[:5]:
        await asyncio.sleep(0)
        task.cancel()
    await run_all(tasks, spend)
    assert done.count("d") == 3
