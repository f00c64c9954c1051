"""A node reports logs that are missing or damaged."""

import asyncio
import shutil
from datetime import timedelta
from types import SimpleNamespace

import pytest
from log_material import NOMINAL, a_key, end, numbered, store_at, write
from waiting import eventually

from croncord.clock import ManualClock
from croncord.logs.health import ALARM_TIME, LogHealth
from croncord.logs.keys import day_of, pack
from croncord.logs.scrub import Scrub

KEY = a_key()
MISSING = "logs of 1 run are missing: no reachable node has a complete copy"


def health_of(store, clock, missing):
    ledger = {KEY.run_id: SimpleNamespace(finished_at=NOMINAL)}
    health = LogHealth(local=store.local, ledger=ledger, clock=clock, missing=lambda: missing)
    return lambda: [(check.verdict, check.message) for check in health.checks()]


async def test_a_damaged_log_warns_and_fails_for_a_day_once_no_node_has_it(tmp_path):
    clock, missing = ManualClock(NOMINAL + timedelta(days=30)), []
    async with store_at(tmp_path) as store:
        checks = health_of(store, clock, missing)
        assert checks() == []
        store.local.note_damage(KEY)
        assert checks() == [("warning", "logs of 1 run are corrupted on this node's disk")]
        missing += [KEY, KEY.files]
        assert checks() == [("bad", MISSING)]
        await clock.advance(ALARM_TIME.total_seconds())
        assert checks() == [("warning", MISSING)]


@pytest.mark.parametrize(("hours", "verdict"), [(1, "bad"), (25, "warning")])
async def test_a_log_that_never_arrived_fails_only_for_a_recent_run(tmp_path, hours, verdict):
    async with store_at(tmp_path) as store:
        checks = health_of(store, ManualClock(NOMINAL + timedelta(hours=hours)), [KEY])
        assert checks() == [(verdict, MISSING)]


async def test_a_day_that_disappears_is_scrubbed_at_once(tmp_path):
    passes = []

    class CountingScrub(Scrub):
        async def _read_logs(self, days):
            await super()._read_logs(days)
            passes.append(self._local.damaged)

    async with store_at(tmp_path) as store:
        await write(store, KEY, numbered(20000) + end())
        scrubbing = asyncio.create_task(CountingScrub(store.local, first_pause_seconds=0).run())
        await eventually(lambda: passes, "the first pass")
        shutil.rmtree(tmp_path / day_of(pack(KEY)))
        store.local.disk.free_dead_readers()
        await eventually(lambda: len(passes) == 2, "the second pass")
        scrubbing.cancel()
        await asyncio.wait([scrubbing])
    assert passes == [[], [KEY]]
