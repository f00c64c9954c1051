"""Replicas in one process: what they promise, alone and together."""

import asyncio
import contextlib
import errno
import math
import os
import shutil
import socket
import threading
import time
from unittest import mock

import pytest

from croncord.errors import ConfigError, NoLeader, NotReady, OutcomeUnknown, StoreError
from croncord.raft import engine_thread
from croncord.raft.journal import LmdbJournal
from croncord.raft.membership import stand_alone, voters_of
from croncord.raft.replica import RaftReplica
from tests.support.backend.solo_replica import SoloReplica
from tests.support.waiting import HANG_SECONDS, eventually
from tests.unit.raft.raft_commands import put
from tests.unit.raft.replica_group import (
    QUICK,
    SECRET,
    STEADY,
    Group,
    in_engine,
    set_election_timeouts,
)

pytestmark = pytest.mark.heavy


async def test_any_node_takes_a_command_and_reads_its_own_write(group):
    for name, replica in group.replicas.items():
        outcome = await replica.propose(put(name), timeout_seconds=HANG_SECONDS)
        assert outcome.value.id == name
        assert name in replica.state.jobs
    assert len(await group.digests()) == 1


async def test_only_a_connected_member_that_has_just_responded_is_answering(group, monkeypatch):
    leader = await group.leader()
    await eventually(lambda: leader.answering() == {*group.replicas})
    monkeypatch.setattr(engine_thread, "_ANSWERS_WITHIN", 0)
    assert leader.answering() == {leader.status().name}
    monkeypatch.setattr(engine_thread, "_ANSWERS_WITHIN", math.inf)
    stopped = next(name for name, it in group.replicas.items() if it is not leader)
    await group.stop(stopped)
    await eventually(lambda: stopped not in leader.status().reachable)
    assert leader.answering() == {*group.replicas}


async def test_a_read_after_a_barrier_sees_what_was_confirmed_elsewhere(group):
    leader = await group.leader()
    follower = next(r for r in group.replicas.values() if r is not leader)
    for number in range(20):
        await leader.propose(put(f"job-{number}"), timeout_seconds=HANG_SECONDS)
        await follower.barrier(timeout_seconds=HANG_SECONDS)
        assert f"job-{number}" in follower.state.jobs


async def test_listeners_see_every_command_in_order(group):
    seen = {name: [] for name in group.replicas}
    for name, replica in group.replicas.items():
        replica.subscribe(lambda _i, command, _o, name=name: seen[name].append(command.job_id))
    leader = await group.leader()
    jobs = [f"job-{number}" for number in range(50)]
    await asyncio.gather(*(leader.propose(put(job), timeout_seconds=HANG_SECONDS) for job in jobs))
    await group.digests()
    assert all(sorted(order) == sorted(jobs) for order in seen.values())
    assert len({tuple(order) for order in seen.values()}) == 1


async def test_the_same_request_proposed_twice_is_applied_once(group):
    leader = await group.leader()
    follower = next(r for r in group.replicas.values() if r is not leader)
    seen = []
    follower.subscribe(lambda index, *_: seen.append(index))
    first = await follower.propose(put("once"), request_id=bytes(16), timeout_seconds=HANG_SECONDS)
    again = await leader.propose(put("once"), request_id=bytes(16), timeout_seconds=HANG_SECONDS)
    assert again == first
    await group.digests()
    assert len(seen) == 1


async def test_the_group_continues_without_its_leader_and_takes_it_back(group):
    leader = await group.leader()
    name = leader.status().name
    await leader.propose(put("before"), timeout_seconds=HANG_SECONDS)
    await group.stop(name)
    other = next(iter(group.replicas.values()))
    await other.propose(put("after"), timeout_seconds=HANG_SECONDS)
    await group.start(name)
    assert len(await group.digests()) == 1
    assert set(group.replicas[name].state.jobs) == {"before", "after"}


async def test_without_a_quorum_nothing_is_confirmed_and_the_error_says_which(group):
    leader = await group.leader()
    name = leader.status().name
    others = [other for other in group.replicas if other != name]
    for other in others:
        await group.stop(other)
    with pytest.raises((OutcomeUnknown, NoLeader)):
        await leader.propose(put("during"), timeout_seconds=0.2)
    await eventually(lambda: leader.status().leader is None)
    assert not leader.status().has_quorum
    with pytest.raises(NoLeader) as refusal:
        await leader.propose(put("surely-not"), timeout_seconds=0.2)
    assert all(other in refusal.value.hint for other in others)
    with pytest.raises(NoLeader):
        await leader.barrier(timeout_seconds=0.2)
    await group.start(others[0])
    await leader.propose(put("again"), timeout_seconds=HANG_SECONDS)
    assert "surely-not" not in leader.state.jobs


async def test_status_changes_are_reported(group):
    leader = await group.leader()
    follower = next(r for r in group.replicas.values() if r is not leader)
    told = []
    stop = follower.on_status_change(lambda status: told.append(status.leader))
    await leader.transfer_leadership(timeout_seconds=HANG_SECONDS)
    assert leader.status().role != "leader"
    await eventually(lambda: told and told[-1] not in (None, leader.status().name))
    stop()


async def test_listeners_learn_that_a_leader_can_write_again(tmp_path, monkeypatch):
    """The idle journal's own write fails, so no applied command wakes the scheduler afterwards."""
    group, roles = Group(tmp_path, names=("ada",)), []
    only = await group.start("ada")
    try:
        await only.propose(put("first"), timeout_seconds=HANG_SECONDS)
        with monkeypatch.context() as patch:
            patch.setattr(
                LmdbJournal, "_write_all", mock.Mock(side_effect=OSError(errno.ENOSPC, ""))
            )
            with contextlib.suppress(NoLeader, OutcomeUnknown):  # the journal may be idle already
                await only.propose(put("second"))
            await eventually(lambda: only.status().role == "follower", "the failed write")
            only.on_status_change(lambda status: roles.append(status.role))
        await eventually(lambda: "leader" in roles, "the announcement")
    finally:
        await only.stop()


async def test_a_leader_whose_disk_takes_a_second_keeps_leading(group, monkeypatch):
    leader = await group.leader()
    term, name = leader.status().term, leader.status().name
    assert (await leader.propose(put("quick"), timeout_seconds=HANG_SECONDS)).refusal is None
    flush, is_slow, is_done = os.fdatasync, threading.Event(), threading.Event()

    def flush_slowly(descriptor):
        if threading.current_thread().name == f"raft-{name}":
            is_slow.set()
            is_done.wait()
        flush(descriptor)

    monkeypatch.setattr(os, "fdatasync", flush_slowly)
    proposing = asyncio.create_task(leader.propose(put("slow"), timeout_seconds=HANG_SECONDS))
    try:
        await eventually(is_slow.is_set)
        engine = leader._engine._engine
        engine._sync_began -= 2 * STEADY.election_max_seconds  # it has lasted two timeouts now
        followers = [it._engine._engine for it in group.replicas.values() if it is not leader]
        for _ in range(3):
            now = engine.now()
            await eventually(
                lambda now=now: all(it.last_contact > now for it in followers), "a heartbeat"
            )
    finally:
        is_done.set()
    await proposing
    assert {replica.status().term for replica in group.replicas.values()} == {term}
    assert len(await group.digests()) == 1


async def test_a_node_joins_catches_up_by_snapshot_and_becomes_a_voter(group):
    leader = await group.leader()
    for number in range(30):
        await leader.propose(put(f"job-{number}"), timeout_seconds=HANG_SECONDS)
    contact = {"ada": group.addresses["ada"]}
    joiner = await group.start("joe", members=contact)
    await joiner.barrier(timeout_seconds=HANG_SECONDS)
    assert len(joiner.state.jobs) == 30
    await eventually(lambda: all("joe" in r.status().members for r in group.replicas.values()))
    await joiner.propose(put("by joe"), timeout_seconds=HANG_SECONDS)
    assert len(await group.digests()) == 1


async def test_a_node_joins_by_a_snapshot_from_before_its_leader_was_a_member(tmp_path):
    group = Group(tmp_path, names=("ada",))
    ada = await group.start("ada")
    for number in range(30):
        await ada.propose(put(f"job-{number}"), timeout_seconds=HANG_SECONDS)
    ada.take_snapshot()
    await eventually(lambda: ada._engine._engine.log.first_index > 1)
    bob = await group.start("bob", members={"ada": group.addresses["ada"]})
    await eventually(lambda: "bob" in ada.status().members)
    await bob.remove_member("ada", timeout_seconds=HANG_SECONDS)
    await group.stop("ada")
    shutil.rmtree(tmp_path / "ada")
    for name in ("dan", "ada"):
        joiner = await group.start(name, members={"bob": group.addresses["bob"]})
        await joiner.barrier(timeout_seconds=HANG_SECONDS)
        assert joiner.state.digest() == bob.state.digest()
    for name in list(group.replicas):
        await group.stop(name)


async def test_an_observer_follows_and_never_becomes_a_voter(group):
    await group.leader()
    contact = {"ada": group.addresses["ada"]}
    observer = await group.start("obs", members=contact, joins_as="observer")
    await observer.propose(put("by obs"), timeout_seconds=HANG_SECONDS)
    await observer.barrier(timeout_seconds=HANG_SECONDS)
    assert observer.status().role == "observer"
    assert set(observer.status().members) == {"ada", "bob", "cyd"}
    assert "by obs" in observer.state.jobs


async def test_a_leader_can_be_removed_by_any_node(group):
    await group.start("joe", members={"ada": group.addresses["ada"]})
    await eventually(lambda: "joe" in group.replicas["ada"].status().members)
    leader = (await group.leader()).status().name
    other = next(r for name, r in group.replicas.items() if name != leader)
    await group.allow_elections()
    await other.remove_member(leader, timeout_seconds=HANG_SECONDS)
    await group.stop(leader)
    await other.propose(put("after"), timeout_seconds=HANG_SECONDS)
    assert leader not in other.status().members
    assert len(await group.digests()) == 1


async def test_a_wiped_node_comes_back_as_new_and_is_made_whole(group):
    leader = await group.leader()
    name = next(n for n in group.replicas if n != leader.status().name)
    await leader.propose(put("before"), timeout_seconds=HANG_SECONDS)
    await group.stop(name)
    for file in sorted((group.directory / name).rglob("*"), reverse=True):
        file.rmdir() if file.is_dir() else file.unlink()
    wiped = await group.start(name)
    await wiped.barrier(timeout_seconds=HANG_SECONDS)
    assert "before" in wiped.state.jobs
    await eventually(wiped._engine._engine.is_founded)


async def test_a_snapshot_lets_a_restart_forget_old_entries(group):
    leader = await group.leader()
    name = leader.status().name
    for number in range(30):
        await leader.propose(put(f"job-{number}"), timeout_seconds=HANG_SECONDS)
    leader.take_snapshot()
    await eventually(lambda: leader._engine._engine.log.first_index > 1)
    digest = leader.state.digest()
    await group.stop(name)
    again = await group.start(name)
    await again.barrier(timeout_seconds=HANG_SECONDS)
    assert again.state.digest() == digest


async def test_the_journal_is_not_cut_before_what_follows_from_it_is_on_disk(tmp_path):
    group = Group(tmp_path, ("ada",))
    rows_are_on_disk = asyncio.Event()
    ada = await group.start("ada", before_snapshot=rows_are_on_disk.wait)
    try:
        for number in range(30):
            await ada.propose(put(f"job-{number}"), timeout_seconds=HANG_SECONDS)
        with mock.patch.object(ada._engine, "take_snapshot") as begin_writing:
            ada.take_snapshot()
            await ada.propose(put("later"), timeout_seconds=HANG_SECONDS)
        begin_writing.assert_not_called()
        assert ada._engine._engine.log.first_index == 1
        rows_are_on_disk.set()
        await eventually(lambda: ada._engine._engine.log.first_index > 1)
    finally:
        await group.stop("ada")


async def test_a_node_with_a_damaged_snapshot_refuses_to_start(group):
    leader = await group.leader()
    name = leader.status().name
    await leader.propose(put("job"), timeout_seconds=HANG_SECONDS)
    leader.take_snapshot()
    path = group.directory / name / "raft" / "snapshot"
    await eventually(path.exists)
    await group.stop(name)
    path.write_bytes(path.read_bytes()[:-40] + bytes(40))
    with pytest.raises(StoreError, match="corrupted"):
        await group.start(name)


async def test_a_state_that_differs_stops_that_node_and_informs_its_owner(group, monkeypatch):
    monkeypatch.setattr("croncord.raft.replica.DIGEST_SECONDS", 0)
    failures = []
    leader = await group.leader()
    name = next(n for n in group.replicas if n != leader.status().name)
    await group.stop(name)
    wrong = await group.start(name, on_failure=failures.append)
    await wrong.barrier(timeout_seconds=HANG_SECONDS)
    wrong.state.fence += 1
    for number in range(150):
        await leader.propose(put(f"job-{number}"), timeout_seconds=HANG_SECONDS)
    await eventually(lambda: failures)
    assert "differs from the leader's" in failures[0].message
    with pytest.raises(NotReady, match="stopped participating"):
        await wrong.propose(put("refused"))


def test_a_port_that_others_can_reach_needs_a_secret(tmp_path):
    with pytest.raises(ConfigError, match="secret"):
        RaftReplica(
            name="ada", listen="0.0.0.0:1", members={"ada": "x:1"}, data_dir=tmp_path, secret=None
        )
    with pytest.raises(ConfigError, match="member"):
        RaftReplica(name="ada", listen="127.0.0.1:1", members={}, data_dir=tmp_path, secret=SECRET)


async def test_a_taken_port_is_a_clear_error(tmp_path):
    with contextlib.closing(socket.socket()) as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        replica = RaftReplica(
            name="ada", listen=address, members={"ada": address}, data_dir=tmp_path, secret=SECRET
        )
        with pytest.raises(ConfigError, match="cannot listen"):
            await replica.start()


async def test_a_group_of_one_needs_no_other_node(tmp_path):
    group = Group(tmp_path, names=("solo",))
    replica = await group.start("solo")
    await replica.propose(put("alone"), timeout_seconds=HANG_SECONDS)
    await replica.barrier(timeout_seconds=HANG_SECONDS)
    assert replica.status().has_quorum
    await replica.transfer_leadership()
    await group.stop("solo")


@pytest.mark.parametrize("durable", [True, False])
async def test_a_solo_replica_applies_what_it_is_given(tmp_path, durable):
    solo = SoloReplica("solo", tmp_path if durable else None)
    with pytest.raises(NotReady):
        await solo.propose(put("early"))
    await solo.start()
    await asyncio.gather(*(solo.propose(put(f"job-{number}")) for number in range(50)))
    await solo.barrier()
    assert len(solo.state.jobs) == 50
    assert solo.status().applied_index == solo.status().commit_index
    await solo.stop()


async def test_a_solo_replica_has_everything_again_after_a_restart(tmp_path):
    solo = SoloReplica("solo", tmp_path)
    await solo.start()
    await solo.propose(put("kept"))
    term, digest = solo.status().term, solo.state.digest()
    await solo.stop()
    again = SoloReplica("solo", tmp_path)
    await again.start()
    assert again.state.digest() == digest
    assert again.status().term > term
    await again.stop()


async def test_a_cluster_grows_from_a_solo_replica(tmp_path):
    solo = SoloReplica("ada", tmp_path / "ada")
    await solo.start()
    await solo.propose(put("from solo times"))
    await solo.stop()
    group = Group(tmp_path, names=("ada",))
    first = await group.start("ada")
    await first.barrier(timeout_seconds=HANG_SECONDS)
    second = await group.start("bob", members={"ada": group.addresses["ada"]})
    await second.barrier(timeout_seconds=HANG_SECONDS)
    assert "from solo times" in second.state.jobs
    await eventually(lambda: "bob" in first.status().members)
    await second.propose(put("together"), timeout_seconds=HANG_SECONDS)
    for name in ("bob", "ada"):
        await group.stop(name)


async def test_one_survivor_can_be_made_to_continue_alone(group):
    leader = await group.leader()
    await leader.propose(put("kept"), timeout_seconds=HANG_SECONDS)
    await group.digests()
    for name in list(group.replicas):
        await group.stop(name)
    assert set(voters_of(group.directory / "bob")) == {"ada", "bob", "cyd"}
    assert stand_alone(group.directory / "bob", "bob") == ("ada", "cyd")
    with pytest.raises(ConfigError, match="not a voter"):
        stand_alone(group.directory / "bob", "zoe")
    alone = await group.start("bob")
    await alone.propose(put("alone"), timeout_seconds=HANG_SECONDS)
    assert set(alone.state.jobs) == {"kept", "alone"}
    assert alone.status().members == ("bob",)
    joiner = await group.start("dan", members={"bob": group.addresses["bob"]})
    await joiner.barrier(timeout_seconds=HANG_SECONDS)
    assert joiner.state.digest() == alone.state.digest()


async def test_a_removed_node_learns_it_and_keeps_quiet(group):
    leader = await group.leader()
    name = next(n for n in group.replicas if n != leader.status().name)
    removed = group.replicas[name]
    await set_election_timeouts(removed, QUICK)  # it finds out by asking for votes
    await leader.remove_member(name, timeout_seconds=HANG_SECONDS)
    await eventually(lambda: removed.status().role == "observer")
    term = leader.status().term
    with mock.patch.object(removed._engine._engine, "_ask_for_prevotes") as campaign:
        await in_engine(removed, lambda engine: setattr(engine, "election_deadline", 0.0))
        await eventually(lambda: removed._engine._engine.election_deadline or campaign.called)
    campaign.assert_not_called()
    await leader.barrier(timeout_seconds=HANG_SECONDS)
    assert leader.status().term == term


async def test_a_restarted_node_has_its_state_before_it_finds_a_leader(group):
    leader = await group.leader()
    await leader.propose(put("kept"), timeout_seconds=HANG_SECONDS)
    await group.digests()
    for name in list(group.replicas):
        await group.stop(name)
    begun = time.monotonic()
    alone = await group.start("ada")
    assert alone.status().leader is None
    assert alone.status().contact_age_seconds <= time.monotonic() - begun
    assert "kept" in alone.state.jobs


async def test_waiters_get_an_error_when_the_node_stops(group):
    leader = await group.leader()
    name = leader.status().name
    for other in [n for n in group.replicas if n != name]:
        await group.stop(other)
    waiting = asyncio.create_task(leader.propose(put("never"), timeout_seconds=600))
    await asyncio.sleep(0)  # the proposal is submitted in its first step
    await group.stop(name)
    with pytest.raises((OutcomeUnknown, NoLeader)):
        await waiting
