"""The survey finds every missing log replica, reads only what changed, and gives up what no node has."""

import asyncio
import random
import shutil
from contextlib import AsyncExitStack
from datetime import timedelta
from types import SimpleNamespace

import msgspec
import pytest

from croncord.logs.health import ALARM_TIME, LogHealth
from croncord.logs.history.counts import ROWS
from croncord.logs.history.keys import pack_run
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.output.keys import day_of, day_start, pack
from croncord.logs.replication import copying, survey
from croncord.logs.replication.absence import Locator
from croncord.logs.replication.copying import PeerAccess
from croncord.logs.replication.required_copies import RequiredCopies
from croncord.logs.replication.survey import Survey
from croncord.logs.scrub import Scrub
from croncord.protocol.ports import Absence, LogKey
from croncord.state.tables.node_table import NodeTable
from tests.support.backend.peer_server import Member
from tests.support.builders import node as agreed_node
from tests.support.log_samples import end, numbered, write
from tests.support.manual_clock import ManualClock
from tests.support.waiting import eventually
from tests.unit.logs.test_log_retention import NOW, row

pytestmark = pytest.mark.heavy

REPLICAS = ("n1", "n2", "n3")
SMALL = numbered(2) + end()


class Surveyor(Member):
    """A member with a run history. It does not survey until the test says so."""

    def __init__(self, name, site):
        super().__init__(name, site.root, site.addresses)
        self.site = site
        self.checked = []
        """The runs that the survey has looked at."""

    async def start(self):
        await super().start()
        site, local = self.site, self.store.local
        self.run_history = await RunHistoryStore.start(site.root / f"{self.name}-ledger")
        common = {"name": self.name, "replica": site, "run_history": self.run_history}
        self.keeper = keeper = RequiredCopies(**common, follower=self.replicator, held=local)
        keeper.start()
        needs = keeper.needs

        def noting_needs(runs, members):
            runs = list(runs)
            self.checked += [run.id for run in runs]
            return needs(runs, members)

        keeper.needs = noting_needs
        self.survey = Survey(
            **common,
            local=local,
            keeper=keeper,
            replicator=self.replicator,
            locator=Locator(PeerAccess(self.peers, site.addresses.get)),
            clock=site.clock,
        )
        self.checked.clear()
        return self

    async def stop(self):
        await self.run_history.stop()
        await super().stop()

    async def record(self, runs):
        self.run_history.put(runs)
        await self.run_history.flush()

    async def settle(self):
        await self.survey.catch_up()
        await eventually(lambda: not self.replicator.fetching, "the copies")
        await self.survey.catch_up()

    def holds(self, run):
        status = self.store.status(key_of(run))
        return status is not None and status.complete

    def gaps(self):
        return {reason: it.runs for reason, it in self.store.local.gaps.totals.items() if it.runs}

    def health(self):
        checks = LogHealth(local=self.store.local, clock=self.site.clock).checks()
        return [(check.verdict, check.message) for check in checks]


class Site:
    """Three members and their replicated state. The tests look at n3."""

    def __init__(self, root):
        self.root, self.addresses, self.clock = root, {}, ManualClock(NOW)
        nodes = {name: agreed_node(name) for name in REPLICAS}
        self.state = SimpleNamespace(nodes=NodeTable(), open_runs={}, lost={})
        self.state.nodes.update(nodes)
        self.n1, self.n2, self.n3 = (Surveyor(name, self) for name in REPLICAS)
        self._minutes = iter(range(10**6))

    def subscribe(self, _listener):
        return lambda: None

    async def ran(self, count, *, on=(), days_ago=0, data=SMALL, replicas=REPLICAS):
        """Return the records of runs whose logs are stored on these members."""
        info = await write(self.n1.store, LogKey(row(300, minute=next(self._minutes)).id, 1), data)
        runs = [row(days_ago, minute=next(self._minutes) / 60) for _ in range(count)]
        runs = [msgspec.structs.replace(run, log=info, replicas=replicas) for run in runs]
        await asyncio.gather(*(write(it.store, key_of(run), data) for it in on for run in runs))
        return runs

    def run_out_of_space(self, *members):
        for member in members:
            member.store.local.give_up_before(day_start(day_of(pack(key_of(row(0))))))


def key_of(run):
    return LogKey(run.id, 1)


@pytest.fixture
async def site(tmp_path, monkeypatch):
    monkeypatch.setattr(survey, "RUNS_AT_ONCE", 7)
    monkeypatch.setattr(copying, "ROUNDS_UNTIL_MISSING", 1)
    site = Site(tmp_path)
    async with AsyncExitStack() as stack:
        for member in (site.n1, site.n2, site.n3):
            await member.start()
            stack.push_async_callback(member.stop)
        yield site


async def test_a_restart_and_later_passes_check_only_the_records_that_changed(site):
    n3 = site.n3
    await n3.record(await site.ran(60, on=[n3]))
    await n3.settle()
    assert len(set(n3.checked)) == 60
    await n3.restart()
    await site.clock.advance(7200)
    await n3.settle()
    assert n3.checked == []

    late = await site.ran(2, on=[site.n1], days_ago=30)
    await n3.record(late)
    await n3.restart()
    await n3.settle()
    assert set(n3.checked) == {run.id for run in late}
    assert all(map(n3.holds, late))


async def test_copies_that_a_restart_interrupts_are_completed(site, monkeypatch):
    n3, runs = site.n3, await site.ran(3, on=[site.n1])
    await n3.record(runs)
    monkeypatch.setattr(n3.replicator, "want", lambda *_: None)
    await n3.survey.catch_up()
    await n3.restart()
    await n3.settle()
    assert all(map(n3.holds, runs))


async def test_an_interrupted_scan_resumes(site, monkeypatch):
    n3 = site.n3
    await n3.record(await site.ran(30, on=[n3]))
    monkeypatch.setattr(survey, "PASS_SECONDS", 0)
    page = n3.run_history.page

    def crash_halfway(*args, **options):
        if len(n3.checked) > 20:
            raise InterruptedError
        return page(*args, **options)

    monkeypatch.setattr(n3.run_history, "page", crash_halfway)
    with pytest.raises(InterruptedError):
        await n3.survey.catch_up()
    await n3.restart()
    await n3.settle()
    assert len(n3.checked) == 9


async def write_past_the_change_log(member, runs):
    with member.run_history._store.write() as writing:
        for run in runs:
            writing.put(ROWS, run.id.encode(), pack_run(run))


@pytest.mark.parametrize("seed", range(2))
async def test_random_histories_end_with_every_log_that_a_full_scan_would_find(site, seed):
    chance, n3, runs = random.Random(seed), site.n3, []
    events = ["record", "unlogged", "restart", "survey", "survey", "save", "empty", "restore"]
    directories = [site.root / "n3", site.root / "n3-ledger"]
    for event in chance.sample(events * 2, k=2 * len(events)):
        new = await site.ran(chance.randint(1, 9), on=[site.n1], days_ago=chance.randint(0, 5))
        runs += new
        await (write_past_the_change_log(n3, new) if event == "unlogged" else n3.record(new))
        if event == "survey":
            await n3.survey.catch_up()
        elif event in {"restart", "save", "empty", "restore"}:
            await n3.stop()
            directory = chance.choice(directories)
            saved = directory.with_suffix(".saved")
            if event == "save":
                shutil.copytree(directory, saved, dirs_exist_ok=True)
            elif event != "restart":
                shutil.rmtree(directory)
                if event == "restore" and saved.exists():
                    shutil.copytree(saved, directory)
            await n3.start()
            await n3.record([run for run in runs if n3.run_history.get(run.id) is None])
    await n3.settle()
    assert [run.id for run in runs if not n3.holds(run)] == []


async def test_the_replacement_of_a_removed_member_copies_its_logs_also_after_a_restart(site):
    site.state.nodes["n4"] = agreed_node("n4")
    n3, runs = site.n3, await site.ran(3, on=[site.n1], replicas=("n1", "n2", "n4"))
    await n3.record(runs)
    await n3.settle()
    assert not any(map(n3.holds, runs))
    del site.state.nodes["n4"]
    await n3.restart()
    await n3.settle()
    assert all(map(n3.holds, runs))


@pytest.mark.full
async def test_logs_that_the_others_deleted_are_given_up_permanently_and_block_nothing(site):
    n3, count = site.n3, survey.COPYING_MAX + 20
    deleted = await site.ran(count, days_ago=1)
    (oldest,) = await site.ran(1, on=[site.n2], days_ago=2)
    site.run_out_of_space(site.n1, site.n2)
    await n3.record([*deleted, oldest])
    await n3.settle()
    assert (n3.holds(oldest), n3.gaps(), n3.replicator.wanted) == (
        True,
        {Absence.DELETED: count},
        frozenset(),
    )
    message = f"gave up copying the logs of {count} runs, which the other nodes had deleted"
    assert n3.health() == [("ok", message)]
    assert n3.store.is_deleted(key_of(deleted[0]))

    site.n1.server.asked.clear()
    await n3.restart()
    await n3.settle()
    assert (n3.checked, site.n1.server.asked, n3.gaps()) == ([], [], {Absence.DELETED: count})
    await n3.run_history.delete([run.id for run in deleted])
    await n3.settle()
    assert n3.gaps() == {}


async def test_logs_on_a_node_that_is_down_are_awaited_and_block_nothing(site, monkeypatch):
    monkeypatch.setattr(survey, "COPYING_MAX", 5)
    n2, n3 = site.n2, site.n3
    awaited = await site.ran(20, on=[n2])
    (oldest,) = await site.ran(1, on=[site.n1], days_ago=2)
    await n2.stop()
    site.state.nodes["n2"] = msgspec.structs.replace(site.state.nodes["n2"], up=False)
    await n3.record([*awaited, oldest])
    n3.keeper._consider(awaited[:10])
    await n3.settle()
    await n3.restart()
    await n3.settle()
    assert (n3.holds(oldest), n3.gaps()) == (True, {Absence.UNREACHABLE: 20})
    await n2.start()
    site.state.nodes["n2"] = agreed_node("n2")
    await n3.settle()
    assert (all(map(n3.holds, awaited)), n3.gaps()) == (True, {})


async def test_a_loss_is_reported_once_and_fails_the_health_check_for_a_day(site, caplog):
    n3, (run,) = site.n3, await site.ran(1)
    run = msgspec.structs.replace(run, finished_at=NOW)
    site.n1.store.local.give_up_before(pack(key_of(run)) + b"\0")
    await n3.record([run])
    n3.keeper._consider([run])
    await n3.settle()
    await n3.restart()
    await n3.settle()
    assert (n3.gaps(), n3.replicator.wanted) == ({Absence.LOST: 1}, frozenset())
    assert caplog.text.count(f"the log of run {run.id} is missing on all nodes") == 1
    assert [verdict for verdict, _ in n3.health()] == ["bad"]

    await site.clock.advance(ALARM_TIME.total_seconds())
    site.n2.server.asked.clear()
    await n3.settle()
    assert ([verdict for verdict, _ in n3.health()], site.n2.server.asked) == (["warning"], [])

    await write(site.n2.store, key_of(run), SMALL)
    await n3.restart()
    await n3.settle()
    assert (n3.holds(run), n3.health()) == (True, [])


@pytest.mark.full
async def test_a_damaged_day_is_repaired_or_counts_as_lost_even_if_the_others_deleted_it(site):
    n3, large = site.n3, numbered(3000) + end()
    (repairable,) = await site.ran(1, on=[site.n1, n3], days_ago=30, data=large)
    (lost,) = await site.ran(1, on=[n3], days_ago=30, data=large)
    site.run_out_of_space(site.n1, site.n2)
    await n3.record([repairable, lost])
    await n3.settle()
    shutil.rmtree(site.root / "n3" / day_of(pack(key_of(lost))))
    await Scrub(n3.store.local).scrub()
    await n3.settle()
    assert (n3.holds(repairable), n3.gaps()) == (True, {Absence.LOST: 1})
    await site.clock.advance(timedelta(hours=1).total_seconds())
    await n3.restart()
    await n3.settle()
    assert n3.gaps() == {Absence.LOST: 1}
    assert n3.health()[0][0] == "bad"


@pytest.mark.parametrize("output", [b"", numbered(2)])
async def test_a_copy_that_was_closed_before_a_late_result_is_a_source(site, output):
    """It has every byte but no end frame, and after a restore it may be the only copy."""
    (run,) = await site.ran(1, data=output + end())
    await write(site.n1.store, key_of(run), output)
    await site.n3.record([run])
    await site.n3.settle()
    assert (site.n3.health(), site.n3.holds(run)) == ([], True)
    assert site.n3.store.status(key_of(run)).info.sha256 == run.log.sha256
