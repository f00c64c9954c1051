"""The concurrency limit for expensive work is fair between callers, and its queue is bounded."""

import asyncio

import pytest

from croncord.errors import NotReady
from croncord.service import concurrency_limit
from croncord.service.concurrency_limit import Slots
from tests.support.waiting import eventually


class Requests:
    def __init__(self, size):
        self.slots = Slots("checks", size)
        self.started = []
        self.finish = asyncio.Event()
        self.tasks = []

    async def send(self, *callers):
        self.tasks += [asyncio.create_task(self.work(caller)) for caller in callers]
        await asyncio.sleep(0)

    async def work(self, caller):
        async with self.slots.hold(caller):
            self.started.append(caller)
            await self.finish.wait()

    async def complete(self):
        self.finish.set()
        await asyncio.gather(*self.tasks)


async def test_one_caller_holds_one_slot_at_most():
    requests = Requests(2)
    await requests.send("eve", "eve", "eve", "ada", "bob")
    assert requests.started == ["eve", "ada"]
    await requests.complete()
    assert requests.started == ["eve", "ada", "bob", "eve", "eve"]


async def test_full_queue_of_a_caller_rejects_only_that_caller(monkeypatch):
    monkeypatch.setattr(concurrency_limit, "REQUESTS_PER_CALLER", 2)
    requests = Requests(2)
    await requests.send("eve", "eve")
    with pytest.raises(NotReady, match=r"too many checks are queued.*2 for each user or token"):
        await requests.work("eve")
    await requests.send("ada")
    await requests.complete()
    await requests.work("eve")
    assert requests.started == ["eve", "ada", "eve", "eve"]


async def test_queue_of_all_callers_is_bounded(monkeypatch):
    monkeypatch.setattr(concurrency_limit, "REQUESTS_MAX", 3)
    requests = Requests(1)
    await requests.send("a", "b", "c")
    with pytest.raises(NotReady, match="the limit is 3"):
        await requests.work("d")
    await requests.complete()


async def test_request_that_waits_too_long_is_rejected_and_leaves_the_queue(monkeypatch):
    requests = Requests(1)
    await requests.send("eve")
    with monkeypatch.context() as patch:
        patch.setattr(concurrency_limit, "WAIT_SECONDS", 0)
        with pytest.raises(NotReady, match="waited 0 seconds"):
            await requests.work("ada")
    await requests.send("ada")
    await requests.complete()
    assert requests.started == ["eve", "ada"]


async def test_cancelled_request_frees_its_slot():
    requests = Requests(1)
    await requests.send("eve", "eve")
    requests.tasks.pop(0).cancel()
    await eventually(lambda: len(requests.started) == 2, "the second request to start")
    await requests.complete()
