"""The loop of the leader's periodic tasks."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest

from croncord.errors import NoLeader
from croncord.state.leader_task import LeaderTask
from tests.support.builders import NOON
from tests.support.manual_clock import ManualClock


class Recorder(LeaderTask):
    interval_seconds = 10

    def __init__(self, role="leader", *, has_quorum=True):
        self.status = SimpleNamespace(role=role, has_quorum=has_quorum, term=1)
        self.clock = ManualClock(NOON)
        super().__init__(SimpleNamespace(status=lambda: self.status), self.clock)
        self.events = []
        self.errors = []

    async def step(self, status):
        self.events.append((self.clock.monotonic(), f"step in term {status.term}"))
        if self.errors:
            raise self.errors.pop()

    def log_failure(self, error):
        self.events.append((self.clock.monotonic(), error.message))

    def stand_by(self):
        self.events.append((self.clock.monotonic(), "stand by"))


@asynccontextmanager
async def running(task):
    loop = asyncio.create_task(task.run())
    await asyncio.sleep(0)
    yield
    loop.cancel()
    with pytest.raises(asyncio.CancelledError):
        await loop


async def test_steps_run_at_the_interval_while_the_node_is_the_leader():
    task = Recorder()
    async with running(task):
        await task.clock.advance(19)
        task.status.role = "follower"
        await task.clock.advance(10)
        task.status.role, task.status.term = "leader", 3
        await task.clock.advance(10)
    assert task.events == [
        (0, "step in term 1"),
        (10, "step in term 1"),
        (20, "stand by"),
        (30, "step in term 3"),
    ]


@pytest.mark.parametrize("role", ["follower", "candidate", "observer"])
async def test_other_roles_stand_by(role):
    task = Recorder(role)
    await task.run_once()
    assert task.events == [(0, "stand by")]


@pytest.mark.parametrize(("needs_quorum", "event"), [(True, "stand by"), (False, "step in term 1")])
async def test_a_leader_without_quorum_steps_only_if_the_task_allows_it(needs_quorum, event):
    task = Recorder(has_quorum=False)
    task.needs_quorum = needs_quorum
    await task.run_once()
    assert task.events == [(0, event)]


async def test_a_failed_step_is_logged_and_retried_after_the_interval():
    task = Recorder()
    task.errors.append(NoLeader("no quorum"))
    async with running(task):
        await task.clock.advance(10)
    assert task.events == [(0, "step in term 1"), (0, "no quorum"), (10, "step in term 1")]


async def test_an_unexpected_error_ends_the_task():
    task = Recorder()
    task.errors.append(KeyError("bug"))
    with pytest.raises(KeyError):
        await task.run()


@pytest.mark.parametrize("event", ["subscribe", "on_restored"])
async def test_an_idle_task_sleeps_until_a_command_or_a_snapshot_changes_the_state(event):
    task, listeners = Recorder(), {}

    def listen(name, listener):
        listeners[name] = listener
        return lambda: listeners.pop(name)

    task._replica.subscribe = partial(listen, "subscribe")
    task._replica.on_restored = partial(listen, "on_restored")
    task.is_idle = lambda: True
    async with running(task):
        await task.clock.advance(100)
        listeners[event]()
        await asyncio.sleep(0)
        assert listeners == {}
    assert task.events == [(0, "step in term 1"), (100, "step in term 1")]
