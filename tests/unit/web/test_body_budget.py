"""The order in which senders get memory for their request bodies."""

import asyncio

import pytest

from croncord.operations.job_plans import BODY_BYTES_MAX
from croncord.web.bodies.budget import (
    ANONYMOUS,
    NODES,
    USERS,
    WEBHOOKS,
    BodyBudget,
    NoRoom,
    Sender,
    memory_for,
)

ADA, BOB, CAT = (Sender(USERS, name) for name in ("ada", "bob", "cat"))
LARGEST = memory_for(BODY_BYTES_MAX)


class Requests:
    """Requests that hold their memory until they are ended."""

    def __init__(self):
        self.budget, self.tasks, self.admitted = BodyBudget(), [], set()

    async def start(self, sender, size, wait_seconds=3600):
        async def hold():
            async with self.budget.hold(sender, size, wait_seconds):
                self.admitted.add(asyncio.current_task())
                await asyncio.Future()

        self.tasks.append(asyncio.create_task(hold()))
        await asyncio.sleep(0)
        return self.tasks[-1]

    async def end(self, *tasks):
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


@pytest.fixture
async def requests():
    requests = Requests()
    yield requests
    await requests.end(*requests.tasks)


async def test_each_kind_of_sender_has_its_own_share(requests):
    for share in (ANONYMOUS, WEBHOOKS, USERS, NODES):
        assert await requests.start(Sender(share, "a"), share.size) in requests.admitted
        assert await requests.start(Sender(share, "b"), 1) not in requests.admitted


@pytest.mark.parametrize("size", [memory_for(1), memory_for(2**21), LARGEST])
async def test_one_user_leaves_room_for_the_largest_body_of_another(requests, size):
    while await requests.start(ADA, size) in requests.admitted:
        pass
    assert await requests.start(BOB, LARGEST) in requests.admitted


async def test_further_requests_do_not_overtake_the_first_of_another_user(requests):
    first = await requests.start(ADA, LARGEST)
    await requests.start(BOB, LARGEST)
    await requests.start(CAT, 1)
    waiting = {await requests.start(Sender(USERS, "dan"), LARGEST), await requests.start(CAT, 1)}
    assert not waiting & requests.admitted
    await requests.end(first)
    assert waiting <= requests.admitted


async def test_one_sender_cannot_fill_the_queue(requests):
    for _ in range(ANONYMOUS.queue_max):
        last = await requests.start(Sender(ANONYMOUS, "a"), ANONYMOUS.size)
    assert "too many are waiting" in last.exception().message
    assert not (await requests.start(Sender(ANONYMOUS, "b"), 1)).done()


async def test_timeouts_and_cancellations_lose_no_memory(requests):
    holder, waiter = await requests.start(ADA, USERS.size), await requests.start(BOB, 1)
    with pytest.raises(NoRoom, match="waited 0 seconds"):
        await (await requests.start(CAT, 1, wait_seconds=0))
    await requests.end(holder, waiter)
    assert await requests.start(CAT, USERS.size) in requests.admitted
