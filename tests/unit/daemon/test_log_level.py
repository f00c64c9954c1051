"""How much a node says about itself, as its settings and the cluster have it."""

import asyncio
import logging
from datetime import timedelta

import pytest

from croncord.daemon.log_level import LogLevelControl
from croncord.state.cluster.nodes import SetLogLevel
from tests.support.backend.services import Backend, fast_directory
from tests.support.manual_clock import ManualClock
from tests.support.waiting import eventually


@pytest.fixture
async def backend():
    root = logging.getLogger()
    before = root.level
    with fast_directory() as path:
        backend = await Backend.open(path)
        yield backend
        await backend.close()
    root.setLevel(before)


@pytest.fixture
async def in_force(backend):
    logging.getLogger().setLevel(logging.INFO)
    level = LogLevelControl("info", backend.clock)
    task = asyncio.create_task(level.follow("n1", backend.replica))
    yield level
    task.cancel()


async def becomes(level):
    """Wait until that is the level of everything."""
    await eventually(lambda: logging.getLogger().level == level)


async def ask(backend, level, *, name="n1", until=None):
    await backend.do(SetLogLevel(at=backend.clock.now(), name=name, level=level, until=until))


async def test_a_requested_log_level_holds_until_it_is_changed_back(backend, in_force):
    await ask(backend, "debug")
    await becomes(logging.DEBUG)
    await ask(backend, "error")
    await becomes(logging.ERROR)
    await ask(backend, "")
    await becomes(logging.INFO)


async def test_it_ends_by_itself_when_its_time_is_over(backend, monkeypatch):
    clock = ManualClock(backend.clock.now())
    monkeypatch.setattr("croncord.daemon.log_level.LOOK_SECONDS", 3600)
    task = asyncio.create_task(LogLevelControl("info", clock).follow("n1", backend.replica))
    await ask(backend, "debug", until=clock.now() + timedelta(seconds=0.05))
    await becomes(logging.DEBUG)
    await clock.advance(0.05)
    await becomes(logging.INFO)
    task.cancel()


async def test_it_ends_in_its_time_also_when_the_clock_is_set_back(backend, monkeypatch):
    clock = ManualClock(backend.clock.now())
    monkeypatch.setattr("croncord.daemon.log_level.LOOK_SECONDS", 0.01)
    task = asyncio.create_task(LogLevelControl("info", clock).follow("n1", backend.replica))
    await ask(backend, "debug", until=clock.now() + timedelta(hours=1))
    await becomes(logging.DEBUG)
    clock.step(-86400)
    await clock.advance(3600)
    await becomes(logging.INFO)
    task.cancel()


async def test_reloaded_settings_do_not_override_a_requested_log_level(backend, in_force):
    await ask(backend, "debug")
    await becomes(logging.DEBUG)
    logging.getLogger().setLevel(logging.ERROR)  # as HUP does
    in_force.set_configured_level("error")
    await becomes(logging.DEBUG)
    await ask(backend, "")
    await becomes(logging.ERROR)


async def test_a_starting_node_uses_the_log_level_that_was_requested_before(backend):
    await ask(backend, "warning")
    logging.getLogger().setLevel(logging.INFO)
    task = asyncio.create_task(LogLevelControl("info", backend.clock).follow("n1", backend.replica))
    await becomes(logging.WARNING)
    task.cancel()


async def test_what_is_asked_of_another_node_does_not_matter(backend, in_force):
    await ask(backend, "debug", name="n2")
    await ask(backend, "error")
    await becomes(logging.ERROR)


async def test_a_level_change_is_logged_also_at_a_high_log_level(backend, in_force, caplog):
    await ask(backend, "error")
    await becomes(logging.ERROR)
    assert "the log level is error (set at runtime)" in caplog.text
