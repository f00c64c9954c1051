"""Who is up is what is heard now, not what was agreed while there was a leader."""

from datetime import timedelta
from types import MappingProxyType

import pytest
from msgspec.structs import replace

from croncord.domain.auth.credentials import Grant
from croncord.domain.feature_level import LEVEL
from croncord.operations import ReadInput
from croncord.operations.nodes import NodeQuery, NodesQuery
from croncord.protocol.peer_status import PeerAnswer, PeerStatus
from croncord.protocol.vitals import NodeReport, Vitals
from croncord.service.auth.rbac import Caller
from croncord.state.cluster.nodes import PutNode
from croncord.state.port import DisconnectedNode
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.backend.solo_replica import SoloReplica


class Group(SoloReplica):
    """One of three voters, with the connections that a test gives it."""

    leader = "n1"
    unreached = MappingProxyType({})

    def status(self):
        status = super().status()
        told = {name: getattr(status, name) for name in status.__struct_fields__}
        told |= {"members": ("n1", "n2", "n3"), "leader": self.leader, "unreached": self.unreached}
        return type(status)(**told | {"has_quorum": self.leader is not None})


@pytest.fixture
async def backend():
    with fast_directory() as path:
        backend = await Backend.open(path, replica=Group("n1"), nodes=("n1", "n2", "n3"))
        yield backend
        await backend.close()


def report(backend, name, age_seconds, **fields):
    vitals = Vitals(
        name=name,
        at=backend.clock.now() - timedelta(seconds=age_seconds),
        cpu_percent=1,
        load_1m=0,
        memory_bytes=1,
        memory_total_bytes=4,
        disk_bytes=2,
        disk_total_bytes=8,
        running_runs=0,
        applied_index=3,
        uptime_seconds=60,
        version="1",
    )
    return NodeReport(vitals=vitals, age_seconds=age_seconds, clock_offset_ms=0, **fields)


async def states(backend):
    shown = await backend.services.cluster.show(ADMIN, ReadInput(stale="allow"))
    return {node.name: (node.state, node.problem) for node in shown.nodes}


async def test_a_voter_whose_connection_broke_is_down_at_once_until_it_reports_again(backend):
    backend.replica.unreached = {"n2": DisconnectedNode("closed the connection", 0.4)}
    backend.node_reports = (report(backend, "n2", 0.9), report(backend, "n3", 0.5))
    assert await states(backend) == {
        "n1": ("up", None),
        "n2": ("down", "closed the connection"),
        "n3": ("up", None),
    }
    backend.node_reports = (report(backend, "n2", 0.1), report(backend, "n3", 0.5))
    assert (await states(backend))["n2"] == ("up", None)  # it reaches the leader, if not us


async def test_a_node_that_has_not_reported_for_long_is_down_without_a_committed_change(backend):
    backend.node_reports = (report(backend, "n2", 7.0), report(backend, "n3", 0.5))
    assert (await states(backend))["n2"] == ("down", "has not reported for 7 s")
    backend.node_reports = (report(backend, "n2", 7.0), report(backend, "n3", 7.5))
    assert (await states(backend))["n2"] == (
        "up",
        None,
    )  # all reports are old: it is ours that fail


async def test_without_a_leader_old_reports_count_for_nothing(backend):
    backend.replica.leader = None
    backend.node_reports = (report(backend, "n2", 0.1), report(backend, "n3", 0.1))
    backend.replica.unreached = {"n2": DisconnectedNode("does not answer", 3.0)}
    assert await states(backend) == {
        "n1": ("up", None),
        "n2": ("down", "does not answer"),
        "n3": ("up", None),
    }
    assert backend.services.cluster.peers()[1] == ("n2", "http://n2.example:8470", False)


async def test_reports_of_the_others_distinguish_a_cut_off_node_from_a_lost_quorum(backend):
    backend.replica.leader = None
    backend.replica.unreached = {"n2": DisconnectedNode("does not answer", 3.0)}
    backend.peer_answers = {
        "n2": PeerAnswer(None, "does not answer"),
        "n3": PeerAnswer(PeerStatus(name="n3", leader="n2", has_leader=True)),
    }
    health = (await backend.services.cluster.show(ADMIN, ReadInput(stale="allow"))).health
    assert health.title == "n1 is cut off from the cluster"
    assert health.detail.startswith("n3 reports that n2 is the leader, but n2 (n2.example:8471)")


async def test_a_machine_that_refuses_our_secret_is_up_and_says_why_it_does_not_help(backend):
    backend.replica.leader = None
    refusal = "refuses this node: this call is not signed with the cluster secret"
    backend.peer_answers = {
        name: PeerAnswer(PeerStatus(has_leader=True), refusal) for name in ("n2", "n3")
    }
    assert (await states(backend))["n2"] == ("up", refusal)
    health = backend.services.cluster.health()
    assert health.title == "n1 is cut off from the cluster"
    assert "n2 (n2.example:8471) refuses this node" in health.detail


async def test_a_node_counts_only_the_autonomous_jobs_that_the_caller_can_see(backend):
    node = replace(backend.replica.state.nodes["n2"], level=LEVEL)
    await backend.replica.propose(PutNode(at=backend.clock.now(), node=node))
    fields = {"autonomous": True, "schedule": "@daily", "target": {"nodes": ["n2"]}}
    for name, tag in (("first", "a"), ("second", "b"), ("third", "b")):
        await backend.job(name, tags=[tag], **fields)
    cluster = backend.services.cluster
    for tag, count in (("a", 1), (None, 3), ("b", 2), ("c", 0)):
        grants = (Grant(role="viewer", tags=(tag,)),) if tag else ()
        caller = Caller("user:eve", "viewer", "127.0.0.1", grants=grants)
        views = [
            await cluster.get_node(caller, NodeQuery(name="n2")),
            (await cluster.list_nodes(caller, NodesQuery())).items[1],
            (await cluster.show(caller, ReadInput())).nodes[1],
        ]
        assert [it.autonomous_jobs for it in views] == [count] * 3
