"""The leader's polling loop."""

import asyncio
from datetime import UTC, datetime

import pytest
from git_source import GitSource
from manual_clock import ManualClock
from sample_services import Office, fast_directory
from waiting import eventually

from croncord.features.sources.tasks import SourcePoller


@pytest.fixture
async def office():
    with fast_directory() as path:
        office = await Office.open(path, clock=ManualClock(datetime(2026, 12, 17, tzinfo=UTC)))
        poller = SourcePoller(office.services)
        await poller.run_once()
        task = asyncio.create_task(poller.run())
        yield office
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        await office.close()


async def advance_until(office, check):
    async def advanced():
        await office.clock.advance(0.5)
        return check()

    await eventually(advanced)


async def test_stalled_source_delays_neither_others_nor_its_new_settings(office):
    slow, fast, polls = GitSource(office, "slow"), GitSource(office, "fast"), []

    async def poll(name):
        polls.append(name)
        if name == "slow":
            await asyncio.Event().wait()

    slow.syncing.poll = poll
    await slow.set(every_seconds=1)
    await fast.set(every_seconds=3)
    start = office.clock.monotonic()
    await advance_until(office, lambda: polls.count("fast") == 3)
    assert office.clock.monotonic() - start >= 6
    assert polls.count("slow") == 1
    await slow.set(branch="other")
    await advance_until(office, lambda: polls.count("slow") == 2)


async def test_internal_error_is_shown_and_polling_continues(office):
    shop = GitSource(office)
    polls = []

    async def poll(name):
        polls.append(name)
        raise RecursionError

    shop.syncing.poll = poll
    await shop.set(every_seconds=1)
    await advance_until(office, lambda: len(polls) > 1)
    assert "internal error" in (await shop.show()).message


async def test_cache_is_deleted_with_its_source(office):
    shop = await GitSource(office).create(every_seconds=86400)
    await advance_until(office, lambda: office.replica.state.jobs)
    assert list((office.path / "sources").iterdir())
    await shop.delete()
    await advance_until(office, lambda: not list((office.path / "sources").iterdir()))
