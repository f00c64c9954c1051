"""The agent journal, the autonomous store, and what a removal or a join leaves of them."""

import asyncio

import pytest

from croncord.node.agent.journal import Note
from croncord.protocol.ports import LogKey
from tests.simulation.contracts.contract import Rig, contract
from tests.simulation.contracts.hosts import HOSTS
from tests.support.backend.volatile_journal import VolatileJournal
from tests.support.backend.volatile_store import VolatileStore

pytestmark = pytest.mark.simulation

A, B = LogKey("a", 1), LogKey("b", 1)
JOB = {"job/a": b"1"}


class Volatile(Rig):
    """The doubles of the unit tests."""

    is_simulated = True

    async def open(self):
        self.journal, self.store = VolatileJournal(), VolatileStore()

    async def restart(self):
        self.stored = self.store.load()

    async def reboot(self):
        self.journal.reboot()
        await self.restart()


@contract(*HOSTS, Volatile)
async def test_last_note_counts_and_knows_its_boot(host):
    await host.journal.write(Note.CLAIMING, [A, B])
    await host.journal.write(Note.STARTING, [A])
    await host.restart()
    assert [host.journal.note(it) for it in (A, B)] == [Note.STARTING, Note.CLAIMING]
    assert all(map(host.journal.is_of_this_boot, (A, B, LogKey("unknown", 1))))
    await host.reboot()
    await host.journal.write(Note.STARTING, [B])
    await host.restart()
    assert [host.journal.is_of_this_boot(it) for it in (A, B)] == [False, True]
    assert sorted(host.journal.keys()) == [A, B]


@contract(*HOSTS, Volatile)
async def test_journal_is_whole_until_the_next_reboot(host):
    assert not host.journal.is_whole
    await host.journal.make_whole([A])
    await host.restart()
    assert host.journal.is_whole
    await host.reboot()
    assert (host.journal.is_whole, host.journal.note(A)) == (False, Note.UNKNOWN)


@contract(*HOSTS)
async def test_removal_of_a_note_is_written_with_the_next_note(host):
    await host.journal.write(Note.STARTING, [A])
    await host.journal.forget([A])
    assert host.journal.keys() == []
    await host.restart()
    assert host.journal.keys() == [A]
    await host.journal.forget([A])
    await host.journal.write(Note.STARTING, [B])
    await host.restart()
    assert host.journal.keys() == [B]


@contract(*HOSTS, Volatile)
async def test_store_applies_its_writes_in_order_and_durably(host):
    numbered = [{"job/a": bytes([it])} for it in range(9)]
    changes = [{"job/b": b"", "job/c": b"1"}, *numbered, {"job/c": None, "job/d": None}]
    await asyncio.gather(*map(host.store.write, changes))
    await host.reboot()
    assert host.stored == {"job/a": b"\x08", "job/b": b""}


async def join(host):
    await host.stop()
    host.prepare_join()
    await host.start()


@contract(*HOSTS)
async def test_join_keeps_autonomous_work_and_moves_the_rest_aside_while_it_runs(host):
    host.store_key()
    await host.store.write(JOB)
    await host.journal.make_whole([A])
    local, ordinary = await host.launch(is_local=True), await host.launch()
    await join(host)
    assert (host.stored, host.refusal, host.key) == (JOB, (True, True), None)
    assert (host.journal.keys(), host.journal.is_whole) == ([], False)
    assert (host.adopted, list(host.runner.scripts_of("job"))) == ([], [local])
    assert (host.is_running(local), host.is_running(ordinary)) == (True, True)
    await host.stop()
    await host.power_cut()
    assert not host.is_running(ordinary)
    await host.start()


@contract(*HOSTS)
async def test_second_join_keeps_the_jobs_too(host):
    await join(host)
    assert host.refusal == (False, False)
    await host.store.write(JOB)
    await join(host)
    await join(host)
    assert (host.stored, host.refusal) == (JOB, (True, True))
    host.note_refusal(False)
    assert host.refusal == (False, False)


@contract(*HOSTS)
async def test_refused_copy_joins_without_the_jobs_of_its_original(host):
    await host.store.write(JOB)
    host.note_refusal(True)
    await join(host)
    assert (host.stored, host.refusal) == ({}, (False, False))


@contract(*HOSTS)
async def test_removed_worker_keeps_its_jobs_and_does_not_start_before_a_join(host):
    host.store_key()
    await host.store.write(JOB)
    host.leave()
    assert (host.is_removed, host.key) == (True, None)
    await join(host)
    assert (host.is_removed, host.stored) == (False, JOB)
