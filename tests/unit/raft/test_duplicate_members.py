"""The Raft network admits one process per data directory."""

import shutil

import msgspec
import pytest

from croncord.errors import DuplicateMember
from croncord.raft.journal import LmdbJournal
from croncord.raft.wire import duplicates, messages, transport
from croncord.raft.wire.duplicates import SIGNS_OF_LIFE, DuplicateGuard, Process
from croncord.raft.wire.handshake import Handshake, Hello
from tests.support.raft_endpoints import READ, turn_until
from tests.support.waiting import HANG_SECONDS, eventually
from tests.unit.raft.raft_commands import put
from tests.unit.raft.replica_group import Group

TURNS = 100_000


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch):
    monkeypatch.setattr(transport, "RETRY_SECONDS", 0.02)
    monkeypatch.setattr(transport, "REPORT_SECONDS", 0.02)
    monkeypatch.setattr(duplicates, "SIGN_INTERVAL_SECONDS", 0.02)


def connect(caller, *others):
    """Connect and exchange reports. The caller needs the greater name to dial at once."""
    for other in others:
        caller.knows(other)
    names = {other.transport._name for other in others}
    is_done = lambda: names <= caller.transport._guard._reports.keys()  # noqa: E731
    assert turn_until(is_done, caller, *others, turns=TURNS)


def instance_at(end, name):
    connection = end.transport._connections.get(name)
    return connection and end.transport._hellos[connection].instance


def has_heard_of(end, instance):
    return any(it.instance == instance for it in end.transport._guard._reported())


def refusal_of(*running):
    with pytest.raises(DuplicateMember) as refusal:
        turn_until(lambda: False, *running, turns=TURNS)
    return refusal.value


def test_copy_is_refused_and_the_original_keeps_its_connection(ends):
    ada, original, copy = (
        ends(n, instance=i) for n, i in [("ada", "a"), ("zoe", "1"), ("zoe", "2")]
    )
    connect(original, ada)
    connection = ada.transport._connections["zoe"]
    copy.knows(ada)
    copy.transport.setOnNodeConnectedCallback(lambda node: copy.transport.send(node, READ))

    refusal = refusal_of(ada, original, copy)

    assert f"running as node zoe (Raft address {original.address})" in refusal.message
    assert ada.transport._connections["zoe"] is connection
    assert not ada.received
    assert original.transport._original is None
    assert (
        ada.transport.refused_copies()["zoe"].origin == f"127.0.0.1 (Raft address {copy.address})"
    )


def test_copy_is_refused_by_a_member_that_the_original_does_not_reach(ends):
    ada, bob = ends("ada", instance="a"), ends("bob", instance="b")
    original, copy = ends("zoe", instance="1"), ends("zoe", instance="2")
    connect(original, ada)
    connect(bob, ada)
    assert turn_until(lambda: has_heard_of(bob, "1"), ada, bob, original, turns=TURNS)
    copy.knows(bob)

    assert original.address in refusal_of(ada, bob, original, copy).message
    assert bob.connected == {"ada"}
    assert instance_at(ada, "zoe") == "1"


@pytest.mark.parametrize("seniority", [0, 600], ids=["one is older", "started together"])
def test_one_of_two_admitted_copies_remains_when_their_members_connect(
    ends, monkeypatch, seniority
):
    monkeypatch.setattr(duplicates, "SENIORITY_SECONDS", seniority)
    ada, bob = ends("ada", instance="a"), ends("bob", instance="b")
    first, second = ends("zoe", instance="1"), ends("zoe", instance="2")
    connect(first, ada)
    ada.transport._guard._admitted["disk of zoe"] = ("1", ada.made_at - 60)
    connect(second, bob)
    bob.knows(ada)

    refusal_of(ada, bob, first, second)

    (stopped,) = (end for end in (first, second) if end.transport._original)
    assert seniority or stopped is second
    assert len({instance_at(ada, "zoe"), instance_at(bob, "zoe")} - {None}) == 1


def test_only_the_later_copy_stops_when_two_separated_members_refuse_one_each(ends):
    ada, bob = ends("ada", instance="a"), ends("bob", instance="b")
    first, second = ends("zoe", instance="1"), ends("zoe", instance="2")
    ada.transport._guard._admitted["disk of zoe"] = ("1", ada.made_at - 600)
    connect(first, ada)
    connect(second, bob)
    first.knows(bob)
    assert turn_until(bob.transport.refused_copies, ada, bob, first, second, turns=TURNS)
    second.knows(ada)

    refusal_of(ada, bob, first, second)

    assert second.transport._original
    assert not first.transport._original


def test_rebooted_member_connects_when_its_old_connection_times_out(ends):
    ada, before, after = (
        ends(n, instance=i) for n, i in [("ada", "a"), ("zoe", "1"), ("zoe", "2")]
    )
    connect(before, ada)
    after.knows(ada)
    attempts = lambda: after.transport._tries["ada"]  # noqa: E731
    assert turn_until(lambda: attempts() > 3 * SIGNS_OF_LIFE, ada, after, turns=TURNS)

    ada.transport._connections.get("zoe", before).read_at = 0

    assert turn_until(lambda: instance_at(ada, "zoe") == "2", ada, after, turns=TURNS)
    assert not ada.transport.refused_copies()


@pytest.mark.parametrize(
    ("instance", "disk"), [("1", "disk of zoe"), ("2", "a new disk")], ids=["restart", "new disk"]
)
def test_restarted_member_replaces_its_connection_at_the_first_attempt(ends, instance, disk):
    ada, before = ends("ada", instance="a"), ends("zoe", instance="1")
    connect(before, ada)
    after = ends("zoe", instance=instance)
    after.transport.disk = disk
    connect(after, ada)
    assert after.transport._tries["ada"] == 1


def test_hello_has_only_the_released_fields():
    data = Handshake(name="a", address="x:1", secret=None, is_client=True, instance="1f").hello
    released = {"protocol", "name", "address", "sealed", "nonce", "public", "disk"}
    assert set(msgspec.msgpack.decode(data)) == released
    assert msgspec.msgpack.decode(data, type=Hello).instance == "1f"


def test_buffered_data_of_a_dead_process_is_no_proof_of_life():
    guard = DuplicateGuard()
    data = Handshake(name="a", address="", secret=None, is_client=True, instance="2").hello
    hello = msgspec.msgpack.decode(data, type=Hello)
    rival = lambda reads: Process("", "1", "x:1", 0.0, reads)  # noqa: E731
    assert not guard.is_copy(hello, rival(0), 0.0)
    assert not any(guard.is_copy(hello, rival(reads), 1.0) for reads in range(1, 10))
    assert not any(guard.is_copy(hello, rival(9), now) for now in range(2, 100))


@pytest.mark.parametrize("row", [None, [], ["d", "i", "a", 1], ["d", "i", "a", "1", 1]])
@pytest.mark.parametrize("kind", ["connected", "duplicate"])
def test_malformed_process_is_rejected(kind, row):
    with pytest.raises(ValueError, match="invalid field processes"):
        messages.decode(messages.encode({"type": kind, "processes": [row]}))


async def test_refused_copy_does_not_vote_at_its_next_start(tmp_path):
    group, elsewhere = Group(tmp_path / "cluster"), Group(tmp_path / "copy", names=["cyd"])
    failures = []
    try:
        for name in list(group.addresses):
            await group.start(name, instance=name)
        await group.leader()
        await group.stop("cyd")
        shutil.copytree(group.directory / "cyd", elsewhere.directory / "cyd")
        original = await group.start("cyd", instance="cyd")
        await eventually(lambda: len(original.status().reachable) == 3)
        await group.leader()
        await original.propose(put("after-the-copy"), timeout_seconds=HANG_SECONDS)

        members = group.addresses | elsewhere.addresses
        copy = await elsewhere.start(
            "cyd", members=members, instance="copy", on_failure=failures.append
        )

        assert isinstance((await eventually(lambda: failures))[0], DuplicateMember)
        assert "after-the-copy" not in copy.state.jobs
        assert not original.status().rolled_back
    finally:
        for running in (elsewhere, group):
            for name in list(running.replicas):
                await running.replicas.pop(name).stop()
    journal = LmdbJournal(elsewhere.directory / "cyd" / "raft" / "journal")
    assert (journal.founded, journal.rolled_back) == (False, True)
    journal.close()
