"""The port `Replica`: `RaftReplica` against the simulated `Member`, alone and in a group of three."""

import random
from datetime import UTC, datetime

import pytest

from croncord.domain.feature_level import LEVEL, OLDEST_LEVEL
from croncord.errors import LeaderChanged, NoLeader, OutcomeUnknown
from croncord.state.cluster.feature_level import EnterLevel, NeedsUpgrade
from croncord.state.cluster.settings import InitCluster, PauseCluster
from croncord.state.jobs import PauseJob
from croncord.state.port import Replica, nothing_to_wait_for
from tests.simulation.cluster.loop import Life
from tests.simulation.cluster.raft import Member
from tests.simulation.cluster.world import World
from tests.simulation.contracts.contract import Rig, contract, missing_from
from tests.support.waiting import HANG_SECONDS, eventually
from tests.unit.raft.replica_group import Group

pytestmark = pytest.mark.simulation

AT = datetime(2026, 5, 1, tzinfo=UTC)
PAUSE, RESUME = (PauseCluster(at=AT, paused=it) for it in (True, False))
REQUEST = b"r" * 16


class ReplicaRig(Rig):
    """Has the running `replicas` by name."""

    async def open(self):
        self.replicas = {}

    async def found(self, *names):
        """Start a group, and return its leader."""
        self._prepare(names)
        for name in names:
            await self.start(name)
        leader = await self.leader()
        await propose(leader, InitCluster(at=AT, cluster_id="contract", session_key=b"k" * 32))
        return leader


class Real(ReplicaRig):
    def _prepare(self, names):
        group = Group(self.directory, names)
        self.replicas = group.replicas
        self.start, self.stop, self.leader = group.start, group.stop, group.leader

    async def close(self):
        for replica in self.replicas.values():
            await replica.stop()


class Simulated(ReplicaRig):
    is_simulated = True

    def _prepare(self, names):
        self._world = World(0, node_names=names)

    async def start(self, name):
        world, node = self._world, self._world.nodes[name]
        node.life = Life(name)
        node.member = self.replicas[name] = Member(
            name=name,
            disk=node.disk,
            life=node.life,
            network=world.network,
            rng=random.Random(name),
            habits=world.habits,
            before_snapshot=nothing_to_wait_for,
        )
        await node.member.start()
        return node.member

    async def stop(self, name):
        node = self._world.nodes[name]
        del self.replicas[name]
        node.life.end()
        node.life = None
        node.disk.crash(self._world.rng)

    async def leader(self):
        return await eventually(
            lambda: next((it for it in self.replicas.values() if it.own_term()), None)
        )


async def propose(replica, command, **options):
    return await replica.propose(command, timeout_seconds=HANG_SECONDS, **options)


@contract(Real, Simulated)
async def test_lone_node_leads_and_has_every_part_of_the_port(rig):
    replica = await rig.found("n1")
    status = replica.status()
    assert missing_from(replica, Replica) == set()
    assert (status.role, status.leader, status.members) == ("leader", "n1", ("n1",))
    assert (status.has_quorum, replica.answering()) == (True, {"n1"})
    await replica.transfer_leadership()
    assert await eventually(replica.own_term) == status.term


@contract(Real, Simulated)
async def test_listeners_see_each_command_once_before_its_proposal_returns(rig):
    replica, seen = await rig.found("n1"), []
    unsubscribe = replica.subscribe(lambda _, command, __: seen.append(command))
    refused = PauseJob(at=AT, job_id="unknown", paused=True)
    assert (await propose(replica, refused)).refusal.code == "not_found"
    await propose(replica, PAUSE)
    assert (seen, replica.state.paused) == ([refused, PAUSE], True)
    unsubscribe()
    await propose(replica, RESUME)
    assert seen == [refused, PAUSE]


@contract(Real, Simulated)
async def test_request_is_applied_once_also_after_a_restart(rig):
    replica = await rig.found("n1")
    assert replica.applied_variant(REQUEST) is None
    with pytest.raises(OutcomeUnknown):
        replica.stored_outcome(REQUEST, PauseCluster)
    first = await propose(replica, PAUSE, request_id=REQUEST)
    await propose(replica, RESUME)
    await rig.stop("n1")
    replica = await rig.start("n1")
    await replica.barrier(timeout_seconds=HANG_SECONDS)
    assert replica.applied_variant(REQUEST) == REQUEST
    assert replica.stored_outcome(REQUEST, PauseCluster).value == first.value
    await propose(replica, PAUSE, request_id=REQUEST)
    assert not replica.state.paused


@contract(Real, Simulated)
async def test_command_above_the_feature_level_is_not_sent(rig):
    replica = await rig.found("n1")
    replica.state.level = OLDEST_LEVEL
    with pytest.raises(NeedsUpgrade):
        await propose(replica, EnterLevel(at=AT, level=LEVEL))


@pytest.mark.full
@contract(Real, Simulated)
async def test_decision_from_the_local_state_commits_only_in_its_term(rig):
    leader = await rig.found("n1", "n2", "n3")
    follower = next(it for it in rig.replicas.values() if it is not leader)
    term = await eventually(leader.own_term)
    assert follower.own_term() == 0
    for replica, own_term in ((leader, term + 1), (follower, term)):
        with pytest.raises(LeaderChanged):
            await propose(replica, PAUSE, own_term=own_term)
    assert not leader.state.paused
    await propose(leader, PAUSE, own_term=term)
    await follower.barrier(timeout_seconds=HANG_SECONDS)
    assert follower.state.paused


@pytest.mark.full
@contract(Real, Simulated)
async def test_node_without_a_quorum_says_so_and_confirms_nothing(rig):
    leader = await rig.found("n1", "n2", "n3")
    name, told = leader.status().name, []
    leader.on_status_change(told.append)
    for other in sorted(rig.replicas.keys() - {name}):
        await rig.stop(other)
    await eventually(lambda: told and not told[-1].has_quorum and told[-1].leader is None)
    assert (leader.own_term(), leader.answering()) == (0, frozenset())
    with pytest.raises(NoLeader):
        await leader.barrier(timeout_seconds=0.05)
    with pytest.raises(NoLeader):
        await leader.propose(PAUSE, timeout_seconds=0.05)
