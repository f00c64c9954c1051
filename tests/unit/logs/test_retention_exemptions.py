"""The runs that outlast the built-in limits, their disk space, and the cutoffs of the others."""

import random
import shutil
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from croncord.domain import model
from croncord.domain.deleted_job import DeletedJob
from croncord.domain.runs.lifecycle import RunState
from croncord.logs.history.run_sync import RunHistorySync
from croncord.logs.output import days as days_module
from croncord.logs.output.days import BLOCKS, Days
from croncord.logs.output.disk_budget import Budget
from croncord.logs.retention import Retention
from croncord.protocol.ports import LogKey
from croncord.service.runs.retained import complete_since
from croncord.state.cluster.retention import SetDefaultRetention
from croncord.state.failures.reading import new_failure
from tests.support.backend.artifacts import leave
from tests.support.builders import Cluster
from tests.support.log_samples import store_at, text
from tests.support.manual_clock import ManualClock
from tests.unit.logs.history.test_history_counts import run_history_at
from tests.unit.logs.test_log_retention import NOW, OtherRunHistory, keep, kept, row

pytestmark = pytest.mark.heavy

JOB = "id-job"
DAY = "blocks-20260101"


class Member(Cluster):
    def __init__(self, store, run_history):
        super().__init__(now=NOW - timedelta(days=1000))
        self.store, self.run_history = store, run_history
        self.job = self.add_job()
        self.retention = Retention(store.local, run_history, ManualClock(NOW), lambda: self.state)

    async def retained(self, *added):
        self.run_history.put(added)
        await self.run_history.flush()
        await self.retention.apply()
        return [self.run_history.get(it) for it in kept(self.run_history)]

    def set_default(self, **limits):
        self.do(SetDefaultRetention(at=NOW, retention=model.Retention(**limits)))

    def fail(self, run):
        failure = new_failure(self.state, self.job, run)
        self.state.failures[failure.key] = failure
        return failure.key

    def cutoff(self, *states):
        return complete_since(self.state, self.run_history, JOB, NOW, states or tuple(RunState))


def runs(*days_ago, state="succeeded"):
    return [replace(row(it, job=JOB), state=RunState(state)) for it in days_ago]


@pytest.fixture
async def member(tmp_path):
    async with (
        store_at(tmp_path / "logs") as store,
        run_history_at(tmp_path / "ledger") as run_history,
    ):
        yield Member(store, run_history)


async def test_the_last_five_runs_stay_until_newer_ones_start(member):
    skipped, old = runs(*range(1, 9), state="skipped"), runs(100, 200, 300, 400, 500, 600)
    assert await member.retained(*skipped, *old[:4]) == skipped + old[:4]
    assert member.cutoff() is None
    assert await member.retained(*old[4:]) == skipped + old[:5]
    assert await member.retained(*runs(0)) == runs(0) + skipped + old[:4]
    assert member.cutoff() == (old[3].nominal_time, "days", 90)


async def test_runs_with_one_scheduled_time_count_as_one(member):
    on_nodes = [replace(row(100, job=f"n{n}"), job_id=JOB) for n in range(8)]
    assert len(await member.retained(*on_nodes, *runs(200))) == 9


@pytest.mark.parametrize("change", ["job", "cluster", "deletion"])
async def test_an_age_limit_of_a_user_or_a_deletion_ends_the_exemptions(member, change):
    old = runs(100, state="failed")
    member.fail(old[0])
    assert await member.retained(*old) == old
    if change == "job":
        member.add_job(retention=model.Retention(days=90))
    elif change == "cluster":
        member.set_default(days=90)
    else:
        del member.state.jobs[JOB]
    assert await member.retained() == []


async def test_a_deleted_job_keeps_its_last_runs_while_it_can_be_restored(member):
    job = member.state.jobs.pop(JOB)
    member.state.deleted_jobs[JOB] = DeletedJob(job=job, at=job.created_at, by="", deletion="1")
    assert await member.retained(*runs(200)) == runs(200)


async def test_an_open_failure_and_its_upstream_run_stay_until_it_closes(member):
    new, upstream = runs(1, 2, 3, 4, 5), runs(301)[0]
    failed = replace(runs(300, state="failed")[0], flow=upstream.id)
    key = member.fail(failed)
    assert await member.retained(*new, *runs(200), failed, upstream) == [*new, failed, upstream]
    del member.state.failures[key]
    rerun = replace(runs(299)[0], rerun_of=failed.id, decided_at=NOW)
    assert await member.retained(rerun) == [*new, rerun]


async def test_an_open_failure_outlasts_only_the_built_in_failure_limit(member):
    member.set_default(runs=1)
    failed = [replace(row(0, job=JOB, minute=n), state=RunState.FAILED) for n in range(103)]
    member.fail(failed[-1])
    assert await member.retained(*failed) == [*failed[:100], failed[-1]]
    member.set_default(runs=1, failures=2)
    assert await member.retained() == failed[:2]


async def test_a_new_member_copies_exempt_records_but_no_expired_ones(member, tmp_path):
    old, failed = runs(*range(100, 108)), runs(300, state="failed")
    member.fail(failed[0])
    async with run_history_at(tmp_path / "other", [*old, *failed, row(100)]) as other:
        sync = RunHistorySync(
            member.run_history,
            OtherRunHistory(other),
            clock=ManualClock(NOW),
            addresses=lambda: {"n2": "http://n2"},
            oldest=member.retention.oldest,
            unexpired=member.retention.unexpired,
        )
        for _ in range(2):
            await sync.fill()
            assert await member.retained() == old[:5] + failed
            assert member.run_history.copied_count == 6
    assert member.cutoff() == (old[4].nominal_time, "days", 90)


@pytest.mark.parametrize(("cause", "limit"), [("runs", 2), ("bytes", 250)])
async def test_a_cutoff_outlasts_a_raised_limit_and_a_restart(tmp_path, cause, limit):
    async with store_at(tmp_path / "logs") as store:
        async with run_history_at(tmp_path / "ledger") as run_history:
            member = Member(store, run_history)
            member.set_default(**{cause: limit})
            await member.retained(*runs(1, 2, 3))
        async with run_history_at(tmp_path / "ledger") as run_history:
            member = Member(store, run_history)
            await member.retained()
            assert member.cutoff() == (NOW - timedelta(days=2), cause, limit)
            assert member.cutoff(RunState.SKIPPED) is None


@pytest.mark.parametrize(("age", "budget"), [(100, 0), (10, 3_000_000)])
async def test_one_retained_log_does_not_pin_its_day(member, age, budget):
    store, last, large = member.store, runs(age)[0], row(age)
    await keep(store, member.run_history, [last, large, row(0)], lines=3000)
    await leave(store, LogKey(large.id, 1), {"dump": random.Random(1).randbytes(4_000_000)})
    log = await text(store, LogKey(last.id, 1))
    store.local.budget = Budget(store.local.disk, budget)
    await member.retained()
    assert store.local.disk.file_bytes() < 500_000
    assert await text(store, LogKey(last.id, 1)) == log


@pytest.fixture
def sparse(tmp_path):
    (tmp_path / "days").mkdir()
    days = Days(tmp_path / "days")
    for value in (bytes(1_000_000), b"kept"):
        put(days, value)
    yield days
    days.close()


def put(days, value):
    with days.created(DAY) as store, store.write() as writing:
        writing.put(BLOCKS, b"key", value)


def get(days):
    with days.existing(DAY) as store, store.read() as reading:
        return reading.get(BLOCKS, b"key")


def test_a_crash_at_any_step_of_a_compaction_loses_nothing(sparse, tmp_path, monkeypatch):
    images, rename = [], Path.rename

    def photographed(source, target):
        images.append(shutil.copytree(tmp_path / "days", tmp_path / str(len(images))))
        rename(source, target)
        images.append(shutil.copytree(tmp_path / "days", tmp_path / str(len(images))))

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", photographed)
        assert sparse.compact(DAY, lambda: False)
    assert len(images) == 6
    for image in images:
        days = Days(image)
        assert get(days) == b"kept"
        assert [it.name for it in image.iterdir()] == [DAY]
        days.close()


def test_a_compaction_yields_to_readers_and_writers(sparse, monkeypatch):
    with sparse.existing(DAY):
        assert not sparse.compact(DAY, lambda: False)
    copy = days_module._copy
    monkeypatch.setattr(days_module, "_copy", lambda *it: copy(*it) and not put(sparse, b"new"))
    assert not sparse.compact(DAY, lambda: False)
    assert get(sparse) == b"new"
