"""The daily totals equal the runs, whatever happens to the run records and the members."""

import random
from collections import Counter
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import milliseconds, run_id
from croncord.domain.totals import SampledTotal, Total
from croncord.errors import StoreError
from croncord.logs.history import totals, totals_cell, totals_table
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.history.totals_sync import TotalsSync
from croncord.protocol.ports import RunFilter
from tests.support.backend.many_jobs import ENDS, row
from tests.support.backend.services import fast_directory

START, DAY = datetime(2027, 1, 4, tzinfo=UTC), timedelta(days=1)
JOBS = [SimpleNamespace(id=f"{n:016x}", spec=SimpleNamespace(name=f"job-{n}")) for n in range(4)]
EDGES = [START + number * DAY - timedelta(hours=5, minutes=45) for number in range(6)]


class Members:
    """Run histories by name, which are each other's peers."""

    def __init__(self, root):
        self.root, self.open, self.pages = root, {}, 0

    async def start(self, name):
        """Stopping does not save the totals, so for them a restart is like a crash."""
        if name in self.open:
            await self.open[name].stop()
        self.open[name] = await RunHistoryStore.start(self.root / name)
        return self.open[name]

    async def totals_index(self, name):
        return await self.open[name].totals.index()

    async def totals_page(self, name, last):
        self.pages += 1
        return await self.open[name].totals.page(last)

    async def round(self, name, *others, now=START):
        clock = SimpleNamespace(now=lambda: now)
        addresses = {it: it for it in others}
        sync = TotalsSync(
            self.open[name].totals, self, clock=clock, ages=clock, addresses=lambda: addresses
        )
        return await sync.round()


@pytest.fixture
async def members(monkeypatch):
    monkeypatch.setattr(totals, "SCAN_PAUSE_SECONDS", 0)
    with fast_directory() as root:
        found = Members(root)
        yield found
        for history in found.open.values():
            await history.stop()


def ran(minutes, state=RunState.SUCCEEDED, reason=None, *, job=JOBS[0], ms=1000, **more):
    at = START + timedelta(minutes=minutes)
    times = {"started_at": at, "finished_at": at + timedelta(milliseconds=ms)}
    return replace(row(job, at, state, reason), **times, **more)


async def counted(history, job_ids=None):
    found = [Total() for _ in EDGES[1:]]
    await history.totals.sum_into(found, EDGES, job_ids)
    return [(it.states, it.total_ms) for it in found]


def expected(runs):
    days = [[it for it in runs if a <= it.nominal_time < b] for a, b in pairwise(EDGES)]
    return [(Counter(it.state for it in day), sum(map(took, day))) for day in days]


def took(run):
    return run.did_work * (milliseconds(run.finished_at) - milliseconds(run.started_at))


async def forget(history, runs):
    await history.flush()
    await history.delete([it.id for it in runs])


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(3))
async def test_members_agree_after_replays_deletions_restarts_and_late_results(
    members, monkeypatch, seed
):
    monkeypatch.setattr(totals, "SAVED_EVERY", 40)
    monkeypatch.setattr(totals, "AT_ONCE", 9)
    monkeypatch.setattr(totals, "_READ_AT_ONCE", 2)
    monkeypatch.setattr(totals_cell, "SUMMED_FROM", 10)
    chance, runs, journal = random.Random(seed), {}, []
    for name in "ab":
        await members.start(name)
        await members.round(name)
    for _ in range(20):
        lost = [it for it in runs.values() if it.state is RunState.LOST and chance.random() < 0.3]
        batch = [replace(it, state=RunState.SUCCEEDED) for it in lost]
        for _ in range(15):
            end, job = chance.choice([*ENDS, (RunState.LOST, None)]), chance.choice(JOBS)
            run = ran(chance.randrange(0, 5000, 75), *end, job=job, ms=chance.randrange(10**6))
            key, target = chance.choice([("tick", ""), ("tick", "n1"), ("manual", "")])
            run = replace(run, id=run_id(job.id, run.nominal_time, key, target), target=target)
            if runs.setdefault(run.id, run) is run:
                batch.append(run)
        runs |= {it.id: it for it in batch}
        journal += batch
        for name in chance.choice(["a", "b", "ab"]):
            history = members.open[name]
            history.put([*chance.sample(journal, 5), *batch] if not lost else batch)
            await forget(history, history.page(RunFilter(), limit=chance.randrange(1, 20)))
            if chance.random() < 0.4:
                await members.start(name)
    await members.start("new")
    for name, other in (("a", "b"), ("b", "a"), ("new", "a")):
        await members.round(name, other, now=START + 5 * DAY)
        assert await counted(members.open[name]) == expected(runs.values())
        of_one = [it for it in runs.values() if it.job_id == JOBS[1].id]
        assert await counted(members.open[name], [JOBS[1].id]) == expected(of_one)
        assert members.open[name].totals.complete_since() == START
    members.pages = 0
    assert await members.round("a", "b", "new") == {"b", "new"}
    assert members.pages == 0


async def test_a_run_causes_no_write_to_the_totals(members):
    history = await members.start("a")
    await members.round("a")
    before = history.changes.end().transaction
    for minute in range(5):
        history.put([ran(minute)])
        await history.flush()
        assert (await counted(history))[0][0] == {"succeeded": minute + 1}
    assert history.changes.end().transaction == before + 5
    with history._store.read() as reading:
        assert reading.count(totals_table.TOTALS) == 1


async def test_history_without_totals_is_counted_although_retention_runs(members, monkeypatch):
    monkeypatch.setattr(totals, "AT_ONCE", 7)
    history, runs = await members.start("a"), [ran(it * 100) for it in range(40)]
    history.put(runs)
    history = await members.start("a")
    assert (history.totals.is_counting, history.totals.complete_since()) == (True, None)
    await forget(history, runs[:10])
    await members.round("a", now=START + 4 * DAY)
    assert await counted(history) == expected(runs)
    assert history.totals.complete_since() == START + 4 * DAY


async def test_time_without_the_change_log_is_not_called_complete(members):
    history = await members.start("a")
    await members.round("a")
    with history._store.write() as writing:
        writing.put("flow", b"written without the change log", b"")
    history = await members.start("a")
    await members.round("a", now=START + DAY)
    assert history.totals.complete_since() == START + DAY


async def test_corrupted_day_is_incomplete_until_another_member_supplies_it(members):
    runs = [ran(1), ran(2)]
    for name in "ba":
        history = await members.start(name)
        history.put(runs)
        await forget(history, runs[:1])
        await members.round(name)
    key = totals_table._cell_key(*totals_cell.entries_of(runs)[0][0])
    await history._transact(lambda writing: writing.put(totals_table.TOTALS, key, b"garbage"))
    assert await counted(history) == expected([])
    assert history.totals.complete_since() == START + DAY
    await members.round("a", now=START + 3 * DAY)
    assert await counted(history) == expected(runs[1:])
    assert history.totals.complete_since() == START + DAY
    await members.round("a", "b", now=START + 3 * DAY)
    assert await counted(history) == expected(runs)
    assert history.totals.complete_since() == START


async def test_runs_wait_for_a_failing_disk(members, monkeypatch):
    def fail(*_args):
        raise StoreError("disk full")

    history = await members.start("a")
    history.put([ran(1)])
    with monkeypatch.context() as patch:
        patch.setattr(totals_table, "merge", fail)
        with pytest.raises(StoreError):
            await history.totals.save()
    assert await counted(history) == expected([ran(1)])
    await history.totals.save()
    assert await counted(await members.start("a")) == expected([ran(1)])


async def test_retracted_record_does_not_return_from_another_member(members):
    wrong = ran(1, RunState.MISSED, Reason.LATE)
    for name in "ba":
        (history := await members.start(name)).put([wrong])
        await members.round(name)
    await history.totals.retract([wrong])
    await forget(history, [wrong])
    for name, other in ("ab", "ba"):
        await members.round(name, other)
        assert await counted(members.open[name]) == expected([])


async def test_days_expire_after_thirteen_months_and_are_not_copied_back(members):
    runs = [ran(1), ran(1441)]
    for name in "ba":
        (history := await members.start(name)).put(runs)
        await members.round(name)
    await members.round("a", "b", now=START + 402 * DAY)
    assert await counted(history) == expected(runs[1:])


async def test_busy_day_has_exact_totals_and_is_copied_in_pieces(members, monkeypatch):
    monkeypatch.setattr(totals_cell, "SUMMED_FROM", 50)
    monkeypatch.setattr(totals_cell, "_PIECE_RUNS", 25)
    monkeypatch.setattr(totals_cell, "_PIECE_BYTES", 10)
    monkeypatch.setattr(totals, "_PAGE_BYTES", 10)
    (await members.start("a")).put([*(ran(n, ms=n) for n in range(60)), ran(61, RunState.FAILED)])
    history = await members.start("b")
    await members.round("a")
    await members.round("b", "a")
    total = SampledTotal()
    await history.totals.sum_into([total], [START, START + DAY], [JOBS[0].id])
    assert (total.states, total.mean_ms, total.max_ms) == ({"succeeded": 60, "failed": 1}, 29.5, 59)
    assert total.succeeded_ms == [7, 22, 37, 52]
    assert total.last_failure_at == START + timedelta(minutes=61)
