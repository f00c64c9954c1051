"""Stored counts of run records give the same results as reading every record, at a fixed cost."""

import random
import zlib
from collections import Counter
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain import model
from croncord.domain.retention import RetentionLimits, stored_bytes
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.status import BROKEN_STATES
from croncord.errors import Invalid, StoreError
from croncord.logs.history import run_history as history_module
from croncord.logs.history.counts import COUNTS, ROWS, is_complete
from croncord.logs.history.keys import day_of_id
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.history.run_sync import RunHistorySync
from croncord.logs.retention import SOON, TRIM_SECONDS
from croncord.logs.scrub import SHARES, Scrub
from croncord.logs.store import Reading, Store
from croncord.state.groups.members import members_of
from tests.support.log_samples import store_at
from tests.support.manual_clock import ManualClock
from tests.unit.logs.test_log_retention import NOW, OtherRunHistory, retention_of, row

pytestmark = pytest.mark.heavy

STATES = [*[RunState.SUCCEEDED] * 4, *sorted(BROKEN_STATES), RunState.SKIPPED, RunState.MISSED]
JOBS = ("j1", "j2")


@asynccontextmanager
async def run_history_at(path, runs=()):
    run_history = await RunHistoryStore.start(path)
    try:
        run_history.put(runs)
        await run_history.flush()
        yield run_history
    finally:
        await run_history.stop()


@pytest.fixture
async def local(tmp_path):
    async with store_at(tmp_path / "logs") as opened:
        yield opened.local


@pytest.fixture
def reads(monkeypatch):
    """Counts the entries that are read from each table."""
    counted = Counter()
    get, below, from_key = Reading.get, Reading.below, Reading.from_key

    def counting(read):
        return lambda self, table, key: counted.update([table]) or read(self, table, key)

    def counting_from_key(self, table, key):
        for item in from_key(self, table, key):
            counted[table] += 1
            yield item

    monkeypatch.setattr(Reading, "get", counting(get))
    monkeypatch.setattr(Reading, "below", counting(below))
    monkeypatch.setattr(Reading, "from_key", counting_from_key)
    return counted


def random_run(rng):
    run = row(0, job=rng.choice(JOBS), minute=rng.randrange(-4, 40) * 90)
    size = rng.choice([0, 10, 100, 100, 900])
    return replace(run, state=rng.choice(STATES), log=replace(run.log, bytes=size))


def plain_excess(runs, keep):
    """Apply the limits to all records of one job, newest first."""
    started = never_started = failures = size = 0
    is_full = False
    for run in sorted(runs, key=lambda run: run.id, reverse=True):
        if run.nominal_time >= NOW + SOON:
            continue
        if run.never_started:
            never_started += 1
            if never_started > keep.runs_per_job:
                yield run.id
            continue
        failures += run.state in BROKEN_STATES
        fits = size + stored_bytes(run) <= keep.bytes_per_job or not started
        is_full = is_full or not fits or started >= keep.runs_per_job
        is_retained = run.state in BROKEN_STATES and failures <= keep.failures_per_job
        if not fits or (is_full and not is_retained):
            yield run.id
        else:
            started, size = started + (not is_full), size + stored_bytes(run)


def plain_days(run_history):
    days = {}
    for key, value in run_history.rows(b"", b"~", 10**6):
        count, check = days.get(day := day_of_id(key.decode()), (0, 0))
        days[day] = count + 1, check ^ zlib.crc32(value)
    return days


async def assert_matches_plain_computation(run_history, rng):
    runs = await run_history.rows_from("", "~")
    assert await run_history.days() == plain_days(run_history)
    for _ in range(12):
        keep = RetentionLimits(
            runs_per_job=rng.choice([1, 3, 8, 100]),
            failures_per_job=rng.choice([0, 2, 6, 100]),
            bytes_per_job=rng.choice([50, 500, 2000, 10**9]),
        )
        for job in JOBS:
            expected = plain_excess([run for run in runs if run.job_id == job], keep)
            assert sorted(await run_history.excess({job: keep}, NOW + SOON)) == sorted(expected)
    assert await run_history.days() == plain_days(run_history)


async def change_at_random(run_history, rng):
    run_history.put([random_run(rng) for _ in range(20)])
    await run_history.delete([random_run(rng).id for _ in range(10)])
    await run_history.flush()


def overwrite(path, table, key, value):
    """Write as a program that does not maintain the counts. None deletes the key."""
    store = Store(path, [table])
    with store.write() as writing:
        writing.delete(table, key) if value is None else writing.put(table, key, value)
    store.close()


def corrupt(run_history, table, key):
    """Change a value as a failing disk does, without invalidating the counts."""
    with run_history._change() as (writing, _):
        writing.put(table, key, writing.get(table, key)[:-1] + b"?")


@pytest.mark.parametrize("seed", range(4))
async def test_counts_match_the_records_across_changes_and_restarts(tmp_path, seed):
    rng = random.Random(seed)
    for _ in range(3):
        async with run_history_at(tmp_path) as run_history:
            for _ in range(2):
                await change_at_random(run_history, rng)
                await assert_matches_plain_computation(run_history, rng)


async def test_counts_are_rebuilt_in_steps_after_a_write_that_bypassed_them(tmp_path, monkeypatch):
    monkeypatch.setattr(history_module, "COUNTED_AT_ONCE", 7)
    monkeypatch.setattr(history_module, "COUNTING_PAUSE_SECONDS", 0)
    rng = random.Random(1)
    runs = [random_run(rng) for _ in range(80)]
    async with run_history_at(tmp_path, runs):
        pass
    overwrite(tmp_path, ROWS, runs[0].id.encode(), None)
    for _ in range(3):
        async with run_history_at(tmp_path) as run_history:
            assert await run_history.days() == plain_days(run_history)
            assert not run_history._count_more()
            run_history.put([run for _ in range(20) if (run := random_run(rng)).id != runs[0].id])
    async with run_history_at(tmp_path) as run_history:
        await assert_matches_plain_computation(run_history, rng)
        assert await run_history.inspect(is_complete)


async def test_corrupted_counts_delete_nothing_and_are_rebuilt(tmp_path):
    rng = random.Random(2)
    async with run_history_at(tmp_path, [random_run(rng) for _ in range(60)]) as run_history:
        corrupt(run_history, COUNTS, b"jj1")
        with pytest.raises(StoreError):
            await run_history.excess({"j1": RetentionLimits(runs_per_job=1)}, NOW)
        await assert_matches_plain_computation(run_history, rng)
        corrupt(run_history, COUNTS, b"jj1")
        await change_at_random(run_history, rng)
        await assert_matches_plain_computation(run_history, rng)


async def test_the_cost_of_retention_does_not_depend_on_the_limit(tmp_path, local, reads):
    costs = []
    for limit in (20, 600):
        runs = [row(0, minute=n) for n in range(1, limit + 1)]
        async with run_history_at(tmp_path / str(limit), runs):
            pass
        async with run_history_at(tmp_path / str(limit)) as run_history:
            settings = {"j1": model.Retention(runs=limit, days=30), "j2": model.Retention(days=200)}
            clock = ManualClock(NOW)
            retention = retention_of(local, run_history, clock, overrides=settings.copy)
            reads.clear()
            await retention.apply()
            await run_history.days()
            run_history.put([row(0)])
            await clock.advance(TRIM_SECONDS)
            await retention.apply()
            await run_history.days()
            costs.append(reads.total())
            assert run_history.get(runs[-1].id) is None
            assert run_history.get(runs[-2].id) is not None
    assert costs[1] <= costs[0] + 5


async def test_a_pass_without_changes_reads_nothing_per_job(tmp_path, local, reads):
    runs = [row(0, job=f"j{n}") for n in range(100)]
    async with run_history_at(tmp_path / "ledger", runs) as run_history:
        settings = {"j1": model.Retention(days=200)}
        retention = retention_of(local, run_history, ManualClock(NOW), overrides=settings.copy)
        await retention.apply()
        reads.clear()
        await retention.apply()
        assert reads["job_id"] == 0
        run_history.put([old := row(100, job="j2")])
        await retention.apply()
        assert run_history.get(old.id) is None


class CountingPeer(OtherRunHistory):
    records = 0

    async def run_history_rows(self, address, first, last):
        runs = await super().run_history_rows(address, first, last)
        self.records += len(runs)
        return runs


async def fill(run_history, peer):
    filler = RunHistorySync(
        run_history,
        peer,
        clock=ManualClock(NOW),
        addresses=lambda: {"n2": "http://n2"},
        oldest=lambda: NOW - timedelta(days=90),
    )
    assert await filler.fill()


async def test_only_the_differing_parts_of_a_day_are_fetched(tmp_path):
    runs = [row(0, minute=n) for n in range(1000)]
    around_midnight = (900, 901)
    held = [run for n, run in enumerate(runs) if n not in (0, 500, *around_midnight)]
    async with (
        run_history_at(tmp_path / "a", held) as run_history,
        run_history_at(tmp_path / "b", runs) as other,
    ):
        await fill(run_history, peer := CountingPeer(other))
        assert await run_history.days() == await other.days()
        assert peer.records <= 25
        with pytest.raises(Invalid):
            await run_history.parts("yesterday")


async def test_the_scrub_finds_a_corrupted_record_and_it_is_fetched_again(tmp_path, local):
    runs = [row(days) for days in range(5)]
    async with (
        run_history_at(tmp_path / "a", runs) as run_history,
        run_history_at(tmp_path / "b", runs) as other,
    ):
        corrupt(run_history, ROWS, runs[-1].id.encode())
        await Scrub(local, run_history).scrub_share(runs[-1].nominal_time.toordinal() % SHARES)
        assert run_history.lacks_rows.is_set()
        await fill(run_history, OtherRunHistory(other))
        assert run_history.get(runs[-1].id) == runs[-1]
        assert await run_history.excess({"j1": RetentionLimits(runs_per_job=4)}, NOW + SOON) == [
            runs[-1].id
        ]


@pytest.mark.parametrize("state", [RunState.SUCCEEDED, RunState.SKIPPED])
async def test_the_limit_on_runs_does_not_split_a_run_group(tmp_path, state):
    old, new = (
        members_of(replace(row(1, job="j1", minute=minute), state=state), items="abcd")
        for minute in (2, 1)
    )
    async with run_history_at(tmp_path / "history", old + new) as run_history:
        excess = await run_history.excess({"j1": RetentionLimits(runs_per_job=3)}, NOW)
    assert set(excess) == {run.id for run in old}
