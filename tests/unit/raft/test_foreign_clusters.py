"""The Raft handshake between nodes that have the same secret and different cluster IDs."""

import pytest

from croncord.domain.feature_level import LEVEL
from croncord.raft.journal import LmdbJournal
from croncord.raft.wire import transport
from croncord.raft.wire.handshake import Handshake
from tests.support.raft_endpoints import End, turn_until


@pytest.fixture
def end():
    ends = []

    def make(name, cluster_id):
        ends.append(End(name))
        ends[-1].transport.cluster_id = cluster_id
        return ends[-1]

    yield make
    for it in ends:
        it.transport.destroy()


def report(**fields):
    return {"type": "foreign", "is_leader": False, "refuses_disk": False, **fields}


def test_both_sides_refuse_and_report_the_other_cluster(end):
    stray, leader = end("a", "two"), end("b", "one")
    stray.transport.level, leader.transport.is_leader = LEVEL + 1, True
    leader.knows(stray)
    assert turn_until(lambda: len(stray.received) > 1, stray, leader)
    assert stray.connected == leader.connected == set()
    assert stray.received[0] == ("b", report(is_leader=True))
    assert leader.transport.foreign_nodes() == ("a",)
    assert leader.transport.unreached()["a"][0] == "belongs to a different cluster"


def test_a_foreign_node_does_not_displace_the_member_with_its_name(end):
    a, member, stray = end("a", "one"), end("b", "one"), end("b", "two")
    member.knows(a)
    assert turn_until(lambda: a.connected, a, member)
    stray.knows(a)
    assert turn_until(a.transport.foreign_nodes, a, stray)
    assert a.connected == {"b"}


def test_a_removal_by_another_cluster_is_only_reported(end):
    restored, old = end("a", "two"), end("b", "one")
    restored.transport.refuse(frozenset({old.transport.disk}))
    old.knows(restored)
    assert turn_until(lambda: ("a", report(refuses_disk=True)) in old.received, restored, old)
    assert {message["type"] for _, message in old.received} == {"foreign"}


def test_a_leader_that_dials_another_name_does_not_claim_the_node(end):
    other, leader = end("a", "two"), end("c", "one")
    leader.transport.is_leader = True
    leader.knows_address("b", other.address)
    assert turn_until(leader.transport.unreached, other, leader)
    assert not turn_until(lambda: other.received, other, leader, turns=20)


def test_a_node_without_a_cluster_id_connects(end):
    empty, member = end("a", ""), end("b", "one")
    member.knows(empty)
    assert turn_until(lambda: empty.connected and member.connected, empty, member)


def test_the_journal_keeps_its_cluster_id(tmp_path):
    for stored in ("", "one"):
        journal = LmdbJournal(tmp_path)
        assert journal.cluster_id == stored
        journal.bind_to_cluster("one")
        journal.close()


@pytest.mark.parametrize(
    ("stated", "is_leader", "connects"),
    [(6, True, False), (1, False, False), (1, True, True), (7, False, True), (None, False, True)],
    ids=["old leader", "old follower", "only voter", "level 7", "upgraded"],
)
def test_a_node_with_an_unopened_log_refuses_releases_below_level_7(
    end, monkeypatch, stated, is_leader, connects
):
    def as_stated(**fields):
        return Handshake(**fields | ({"level": stated} if fields["name"] == "b" else {}))

    monkeypatch.setattr(transport, "Handshake", as_stated)
    waiting, other = end("a", "one"), end("b", "one")
    other.transport.level = LEVEL
    other.transport.is_leader = is_leader
    waiting.knows(other)
    other.knows(waiting)
    assert turn_until(lambda: waiting.connected or waiting.transport.unreached(), waiting, other)
    assert bool(waiting.connected) == connects
    assert connects or "an earlier release" in waiting.transport.unreached()["b"][0]
