"""Freezing a node: by admins, one that is up, and never so that the rest is no majority."""

import msgspec
import pytest

from croncord.domain.audit.entry import AuditFilter
from croncord.domain.fields import read_fields
from croncord.domain.node_model import Freeze, Node
from croncord.errors import Conflict, Forbidden, Invalid, NotFound, Unreachable
from croncord.features.drills.operations import Frozen, NodeFreeze
from croncord.state.cluster.nodes import MarkNodes, PutNode
from tests.support.backend.services import ADMIN, OPERATOR, Backend, fast_directory
from tests.support.backend.solo_replica import SoloReplica


class ThreeVoters(SoloReplica):
    """A replica that says that three nodes vote."""

    def status(self):
        return msgspec.structs.replace(super().status(), members=("n1", "n2", "n3"))


class Peers:
    """Other nodes, which note what they are asked."""

    def __init__(self):
        self.frozen = []

    async def freeze(self, node_http, order):
        self.frozen.append((node_http, order.seconds, order.by))


@pytest.fixture
async def backend():
    with fast_directory() as path:
        peers = Peers()
        backend = await Backend.open(path, replica=ThreeVoters("n1"), peers=peers)
        backend.frozen = peers.frozen
        now = backend.clock.now()
        node = Node(name="n3", http="http://n3:1", raft="n3:2", joined_at=now, changed_at=now)
        await backend.do(PutNode(at=now, node=node))
        yield backend
        await backend.close()


def freezing(name, body):
    return NodeFreeze(name=name, body=read_fields(Freeze, body))


async def test_a_node_is_frozen_while_the_rest_is_a_quorum(backend):
    drills = backend.drills
    assert await drills.freeze(ADMIN, freezing("n3", {"seconds": 7})) == Frozen(
        node="n3", seconds=7
    )
    assert backend.frozen == [("http://n3:1", 7, "user:ada")]
    (entry,) = (await backend.audit_service.page(ADMIN, AuditFilter(action="node.freeze"))).items
    assert (entry.subject, entry.by, entry.detail) == ("node:n3", "user:ada", "7 s")
    at, term = backend.clock.now(), backend.replica.state.term
    await backend.do(MarkNodes(at=at, term=term, down=("n2",)))
    with pytest.raises(
        Conflict, match="n3 would lose quorum: 1 of 3 voters would be reachable, and 2 are required"
    ):
        await drills.freeze(ADMIN, freezing("n3", {}))
    with pytest.raises(Conflict, match="n2 is already down"):
        await drills.freeze(ADMIN, freezing("n2", {}))
    assert len(backend.frozen) == 1


async def test_a_forbidden_or_invalid_request_freezes_nothing(backend):
    drills = backend.drills
    with pytest.raises(Forbidden):
        await drills.freeze(OPERATOR, freezing("n3", {}))
    with pytest.raises(NotFound):
        await drills.freeze(ADMIN, freezing("n9", {}))
    for wrong in ({"seconds": 31}, {"seconds": 0}, {"by": "somebody"}):
        with pytest.raises(Invalid):
            await drills.freeze(ADMIN, freezing("n3", wrong))
    with pytest.raises(Unreachable):
        await drills.freeze(ADMIN, freezing("n1", {}))
    assert backend.frozen == []
