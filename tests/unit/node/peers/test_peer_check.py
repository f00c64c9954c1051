"""What the other nodes say while this one hears no leader."""

import pytest

from croncord.clock import SystemClock
from croncord.errors import Unreachable
from croncord.node.peers.client import RefusedCall
from croncord.node.peers.leader_check import PeerCheck
from croncord.protocol.peer_status import PeerAnswer, PeerStatus
from tests.support.backend.leaderless_replica import NO_LEADER, Cut
from tests.support.backend.services import Backend, fast_directory

N2, N3 = "http://n2.example:8470", "http://n3.example:8470"
LED = PeerStatus(name="n2", leader="n3", has_leader=True)


class Answers:
    """Nodes that answer as a test wants: with a status, or by raising."""

    def __init__(self, ready=(), **status):
        self.ready, self.of = ready, {N2: status["n2"], N3: status["n3"]}

    async def status(self, node_http):
        told = self.of[node_http]
        if isinstance(told, Exception):
            raise told
        return told

    async def is_ready(self, node_http):
        return node_http in self.ready


@pytest.fixture
async def backend():
    with fast_directory() as path:
        backend = await Backend.open(path, replica=Cut("n1"), nodes=("n1", "n2", "n3"))
        backend.replica.state_of_things = NO_LEADER
        yield backend
        await backend.close()


async def answers_of(backend, **told):
    check = PeerCheck(
        name="n1", replica=backend.replica, clock=SystemClock(), peers=Answers(**told)
    )
    await check.look()
    return check.answers()


async def test_each_node_is_asked_for_its_leader(backend):
    assert await answers_of(backend, n2=LED, n3=Unreachable("no")) == {
        "n2": PeerAnswer(LED),
        "n3": PeerAnswer(None, "is not responding"),
    }


async def test_a_node_that_refuses_our_calls_is_asked_as_anybody_may(backend):
    refusal = RefusedCall(N2, "the request is not signed with the cluster secret")
    told = await answers_of(backend, n2=refusal, n3=refusal, ready=[N2, N3])
    problem = "rejects requests from this node: the request is not signed with the cluster secret"
    assert told["n2"] == PeerAnswer(PeerStatus(has_leader=True), problem)


async def test_a_member_that_leads_another_cluster_is_not_taken_for_the_leader(backend):
    wiped = PeerStatus(name="n2", cluster_id="c9", leader="n2", has_leader=True)
    answers = await answers_of(backend, n2=wiped, n3=Unreachable("no"))
    assert answers["n2"] == PeerAnswer(None, "belongs to a different cluster")


async def test_no_node_is_asked_while_a_leader_is_heard(backend):
    backend.replica.state_of_things = ""
    assert await answers_of(backend, n2=AssertionError("asked"), n3=AssertionError("asked")) == {}


async def test_moved_nodes_are_found_at_the_given_address_and_report_their_new_one(backend):
    """Only members of this cluster count, whoever has got an old address meanwhile."""
    met = {}
    own = backend.replica.state.cluster_id
    moved = PeerStatus(
        name="n3",
        cluster_id=own,
        raft="10.0.0.33:8471",
        leader="n2",
        leader_raft="10.0.0.32:8471",
        has_leader=True,
    )
    answers = Answers(n2=Unreachable("no"), n3=Unreachable("no"))
    answers.of |= {
        "http://name.example": moved,
        "http://other.example": PeerStatus(name="n2", cluster_id="c9", raft="10.9.9.9:8471"),
    }
    check = PeerCheck(
        name="n1",
        replica=backend.replica,
        clock=SystemClock(),
        peers=answers,
        seeds=("http://name.example", "http://other.example"),
        hint=met.__setitem__,
    )
    await check.look()
    assert met == {"n3": "10.0.0.33:8471", "n2": "10.0.0.32:8471"}
    assert check.answers() == {
        "n2": PeerAnswer(None, "is not responding"),
        "n3": PeerAnswer(moved),
    }
