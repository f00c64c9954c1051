"""Restarts of optional background tasks, and how their failures are reported."""

import asyncio
import contextlib
from datetime import UTC, datetime
from itertools import pairwise

import pytest

from croncord.daemon.background import BackgroundTasks
from croncord.metrics import exposition
from croncord.service.supervisor import RECOVERY_SECONDS, Supervisor, report_failure
from tests.support.manual_clock import ManualClock


@pytest.fixture
def clock():
    return ManualClock(datetime(2026, 12, 17, tzinfo=UTC))


async def advance(clock, seconds):
    for step in (0, *[1] * int(seconds)):
        await clock.advance(step)
        for _ in range(10):
            await asyncio.sleep(0)


@contextlib.asynccontextmanager
async def supervising(clock, start):
    supervisor = Supervisor(clock)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(supervisor.run("feeds", start))
        await advance(clock, 0)
        yield supervisor
        task.cancel()


def samples(supervisor):
    return [it for it in exposition(supervisor.metric_families()) if not it.startswith("#")]


@pytest.mark.parametrize(
    ("error", "shown"),
    [
        (KeyError("confidential"), "KeyError"),
        (ExceptionGroup("", [OSError()]), "OSError"),
        (asyncio.CancelledError(), "CancelledError"),
        (None, "RuntimeError"),
    ],
)
async def test_task_that_ends_is_restarted_with_backoff(clock, error, shown):
    starts = []

    async def task():
        starts.append(clock.monotonic())
        if error:
            raise error

    async with supervising(clock, task) as supervisor:
        await advance(clock, 200)
        assert [b - a for a, b in pairwise(starts)] == [1, 2, 4, 8, 16, 32, 60, 60]
        (check,) = supervisor.checks()
        assert check.message == f"background task feeds failed with {shown}"


async def test_recovery_clears_the_warning_and_resets_the_backoff(clock):
    lifetimes, starts = [0, 0, 300, 300], []

    async def task():
        starts.append(clock.monotonic())
        await clock.sleep(lifetimes.pop(0))
        raise KeyError

    async with supervising(clock, task) as supervisor:
        await advance(clock, RECOVERY_SECONDS)
        assert list(supervisor.checks())
        await advance(clock, 1)
        assert not list(supervisor.checks())
        assert samples(supervisor) == [
            'croncord_task_failing{task="feeds"} 0',
            'croncord_task_failures_total{task="feeds"} 2',
        ]
        await advance(clock, 200)
        assert starts == [0, 1, 3, 304]


async def test_failure_of_one_item_is_reported_without_a_restart(clock):
    async def task():
        report_failure("reading one feed", KeyError())
        await asyncio.Event().wait()

    async with supervising(clock, task) as supervisor:
        await advance(clock, 10)
        assert samples(supervisor) == [
            'croncord_task_failing{task="feeds"} 1',
            'croncord_task_failures_total{task="feeds"} 1',
        ]


async def test_failure_of_a_core_task_stops_the_node():
    async def dispatcher():
        raise KeyError

    async with contextlib.AsyncExitStack() as stack:
        node = BackgroundTasks(stack)
        node._in_background("dispatcher", dispatcher())
        with pytest.raises(KeyError):
            await node.over
