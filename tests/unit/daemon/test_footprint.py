"""What a node loads at its start, and how often it wakes up while it is idle."""

import asyncio
import json
import subprocess
import sys
from collections import Counter

import pytest

from croncord.config.loading import load_settings
from croncord.features import feature_modules
from tests.support.backend.services import Backend
from tests.support.builders import NOON
from tests.support.manual_clock import ManualClock
from tests.support.waiting import eventually

LOAD = """
import argparse, gc, json, os, ssl, sys
from pathlib import Path
from croncord.config.loading import load_settings
from croncord.daemon.data_dir import DataDir
from croncord.daemon.serve import _entry_point

before = dict(os.environ)
settings = load_settings({"name": "n1", "data_dir": Path(sys.argv[1])}, {}, None)
_entry_point(settings, DataDir(settings.data_dir), argparse.Namespace())
assert os.environ == before
contexts = [it for it in gc.get_objects() if isinstance(it, ssl.SSLContext)]
print(json.dumps([list(sys.modules), [it.cert_store_stats()["x509"] for it in contexts]]))
"""


@pytest.mark.full
@pytest.mark.heavy
def test_a_member_starts_without_the_system_cas_and_optional_libraries(tmp_path):
    output = subprocess.check_output([sys.executable, "-c", LOAD, tmp_path])
    modules, certificates = json.loads(output)
    assert "aiohttp" in modules
    assert set(certificates) == {0}
    optional = {"cryptography.x509", "jwt", "markdown_it", "icalendar", "sqlite3", "yaml"}
    assert optional & {*modules} == set()


@pytest.mark.full
@pytest.mark.heavy
def test_a_worker_starts_without_the_modules_of_members_and_shims():
    code = "import sys, croncord.daemon.serve, croncord.daemon.worker; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert "croncord.node.process.forker" in modules
    unneeded = {"aiohttp", "cryptography", "html", "lmdb", "yarl", "croncord.node.shim.supervisor"}
    assert unneeded & {*modules} == set()


class CountingClock(ManualClock):
    def __init__(self):
        super().__init__(NOON)
        self.sleeps = Counter()

    async def sleep(self, seconds):
        self.sleeps[asyncio.current_task().get_name()] += 1
        await super().sleep(seconds)


async def test_the_tasks_of_unused_features_wake_up_less_than_twice_a_second_in_all(tmp_path):
    clock = CountingClock()
    backend = await Backend.open(tmp_path, clock=clock)
    settings = load_settings({"name": "n1", "data_dir": tmp_path}, {}, None)
    tasks = [
        asyncio.create_task(start(), name=name)
        for module in feature_modules("tasks")
        for name, start in module.tasks(backend.services, settings)
    ]

    async def have_all_started():
        await clock.advance(0.5)
        return clock.sleeps["git-sources"]  # it first waits for a thread

    await eventually(have_all_started)
    clock.sleeps.clear()
    await clock.advance(60)
    assert not any(task.done() for task in tasks)
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    await backend.close()
    assert 60 <= clock.sleeps.total() < 120, clock.sleeps
