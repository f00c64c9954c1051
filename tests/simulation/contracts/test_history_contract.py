"""The port `RunHistory`: `RunHistoryStore` against `SimulatedRunHistory`."""

import asyncio
import random
from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.logs.history.keys import day_ids, unpack_run
from croncord.logs.history.run_history import PAGE_ROWS, RunHistoryStore
from croncord.protocol.ports import RunFilter, RunHistory
from tests.simulation.cluster.loop import Life
from tests.simulation.cluster.run_history import SimulatedRunHistory
from tests.simulation.contracts.contract import Rig, contract, missing_from
from tests.support.waiting import eventually
from tests.unit.logs.history.test_run_history import START, row

pytestmark = pytest.mark.simulation

DAY = f"{START:%Y%m%d}"


class Real(Rig):
    async def open(self):
        self.history = await RunHistoryStore.start(self.directory / "ledger")

    async def close(self):
        await self.history.stop()

    def on_disk(self):
        rows = self.history.rows(*(it.encode() for it in day_ids(DAY)), 1000)
        return [unpack_run(value) for _, value in rows]

    async def rows_for_a_peer(self):
        return await self.history.rows_from(*day_ids(DAY))


class Simulated(Rig):
    is_simulated = True

    async def open(self):
        self._disk = {}
        self.history = SimulatedRunHistory(self._disk, Life("n1"), random.Random(0))

    def on_disk(self):
        return [self._disk[it] for it in sorted(self._disk)]

    async def rows_for_a_peer(self):
        return self.history.rows(*day_ids(DAY))


@contract(Real, Simulated)
async def test_every_part_of_the_port_is_there(rig):
    assert missing_from(rig.history, RunHistory) <= {"totals"}  # no simulation asks for statistics


@contract(Real, Simulated)
async def test_record_is_readable_at_once_and_reaches_the_disk_by_itself(rig):
    rig.history.put([row()])
    assert (rig.history.get(row().id), rig.history.get("unknown")) == (row(), None)
    assert rig.on_disk() == []
    assert await eventually(rig.on_disk) == [row()]


@contract(Real, Simulated)
async def test_records_that_follow_a_commit_wait_for_the_spacing_or_a_flush(rig):
    rig.monkeypatch.setattr(RunHistoryStore, "SPACING_SECONDS", 10**6)
    rig.history.put([row(0)])
    await rig.history.flush()
    rig.history.put([row(1)])
    await asyncio.sleep(0.3)  # longer than the commit window
    assert rig.on_disk() == [row(0)]
    await rig.history.flush()
    assert rig.on_disk() == [row(0), row(1)]


@contract(Real, Simulated)
async def test_record_does_not_replace_the_one_that_corrects_it(rig):
    ran = replace(row(), delegated_to="n1", claimed_at=START)
    for outdated in (row(state="lost", reason="unreported"), row(state="missed", reason="late")):
        for records in ([outdated, ran], [outdated], [ran, outdated]):
            rig.history.put(records)
            assert rig.history.get(ran.id) == ran
            await rig.history.flush()


@contract(Real, Simulated)
async def test_page_filters_written_and_waiting_records_newest_first(rig):
    history, failed, other = rig.history, row(1, state="failed"), row(2, job="j2", node="n2")
    paused = row(3, state="skipped", reason="paused")
    history.put([row(0), row(1)])
    await history.flush()
    history.put([failed, other, paused])
    for where, expected in (
        (RunFilter(), [paused, other, failed, row(0)]),
        (RunFilter(job_id="j1", skipped=False), [failed, row(0)]),
        (RunFilter(state="succeeded", node="n1"), [row(0)]),
        (RunFilter(job_ids=frozenset({"j2"})), [other]),
        (RunFilter(since=failed.nominal_time, until=START + timedelta(minutes=2)), [failed]),
    ):
        assert history.page(where, limit=9) == await history.paced_page(where, limit=9) == expected
    assert history.page(RunFilter(), limit=1, before=other.id) == [failed]
    assert [it["id"] for it in history.newest("j1", 2)] == [paused.id, failed.id]


@contract(Real, Simulated)
async def test_peer_gets_counts_with_the_waiting_records_and_pages_oldest_first(rig):
    rows = [row(it) for it in range(PAGE_ROWS + 1)]
    rig.history.put(rows)
    await eventually(rig.history.days)
    [(count, checksum)] = (await rig.history.days()).values()
    assert (count, await rig.rows_for_a_peer()) == (len(rows), rows[:PAGE_ROWS])
    revisions = [rig.history.revision(it) for it in ("j1", "j2")]
    rig.history.put([row(state="failed")])
    assert [rig.history.revision(it) in revisions for it in ("j1", "j2")] == [False, True]
    await rig.history.flush()
    assert (await rig.history.days())[DAY] != (count, checksum)
