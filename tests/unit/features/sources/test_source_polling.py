"""The leader's polling loop."""

import asyncio
from datetime import UTC, datetime

import pytest

from croncord.features.sources.tasks import SourcePoller
from tests.support.backend.git_source import GitSource
from tests.support.backend.services import Backend, fast_directory
from tests.support.manual_clock import ManualClock
from tests.support.waiting import eventually


@pytest.fixture
async def backend():
    with fast_directory() as path:
        backend = await Backend.open(path, clock=ManualClock(datetime(2026, 12, 17, tzinfo=UTC)))
        poller = SourcePoller(backend.services)
        await poller.run_once()
        task = asyncio.create_task(poller.run())
        yield backend
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        await backend.close()


async def advance_until(backend, check):
    async def advanced():
        await backend.clock.advance(0.5)
        return check()

    await eventually(advanced)


async def test_stalled_source_delays_neither_others_nor_its_new_settings(backend):
    slow, fast, polls = GitSource(backend, "slow"), GitSource(backend, "fast"), []

    async def poll(name):
        polls.append(name)
        if name == "slow":
            await asyncio.Event().wait()

    slow.syncing.poll = poll
    await slow.set(every_seconds=1)
    await fast.set(every_seconds=3)
    start = backend.clock.monotonic()
    await advance_until(backend, lambda: polls.count("fast") == 3)
    assert backend.clock.monotonic() - start >= 6
    assert polls.count("slow") == 1
    await slow.set(branch="other")
    await advance_until(backend, lambda: polls.count("slow") == 2)


async def test_internal_error_is_shown_and_polling_continues(backend):
    shop = GitSource(backend)
    polls = []

    async def poll(name):
        polls.append(name)
        raise RecursionError

    shop.syncing.poll = poll
    await shop.set(every_seconds=1)
    await advance_until(backend, lambda: len(polls) > 1)
    assert "internal error" in (await shop.show()).message


async def test_cache_is_deleted_with_its_source(backend):
    shop = await GitSource(backend).create(every_seconds=86400)
    await advance_until(backend, lambda: backend.replica.state.jobs)
    assert list((backend.path / "sources").iterdir())
    await shop.delete()
    await advance_until(backend, lambda: not list((backend.path / "sources").iterdir()))
