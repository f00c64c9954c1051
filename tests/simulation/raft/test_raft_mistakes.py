"""Two histories never mix, whatever an operator starts under a member's name."""

import random

import pytest

from croncord.raft.engine import Engine
from croncord.raft.engine.membership import voter
from croncord.raft.engine.pysyncobj_base import Halted
from croncord.state.cluster.roster import Roster
from tests.simulation.raft.disk import SimDisk
from tests.simulation.raft.mistakes import MISTAKES, GrownWorld, run
from tests.simulation.raft.steps import elect, without, world_of
from tests.simulation.raft.world import CALM, SimNode, Violation, World


@pytest.mark.heavy
@pytest.mark.parametrize("entries", [0, 40], ids=["shorter log", "longer log"])
@pytest.mark.parametrize("terms", [1, 2, 5])
@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_mistake_on_one_node_leaves_the_quorum_intact(mistake, terms, entries):
    run(terms + entries + 1, mistake, terms=terms, entries=entries)


@pytest.mark.parametrize("mistake", [it for it in MISTAKES if it != "wipe"])
def test_the_simulation_detects_mixed_histories(mistake):
    unguarded = without(_shares_history=lambda *_: True, _expects=lambda *_: True)
    with pytest.raises((Violation, Halted)):
        run(1, mistake, terms=1, entries=2, engine_class=unguarded)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(400))
def test_random_mistakes(seed):
    rng = random.Random(seed)
    run(seed, rng.choice(MISTAKES), terms=rng.randint(1, 6), entries=rng.randrange(50), steps=1200)


def test_nodes_with_different_peer_lists_found_no_cluster_together():
    with World(1, faults=CALM) as world:
        world.crash("n1")
        world.disks["n1"] = SimDisk()
        world.nodes["n1"] = SimNode(world, "n1", ["n1", "n2"])
        world.heal(150)
        assert not any(node.engine.is_founded() for node in world.nodes.values())


def test_a_founder_that_missed_the_cluster_id_follows_a_leader_that_joined_later():
    with world_of(Engine) as world:
        world.crash("n3")
        for node in world.nodes.values():
            node.engine.confirm_cluster("c1")
        world.spares = ["s1"]
        world.start("s1")
        world.heal(150)
        elect(world, "s1")
        world.finish()
        assert (world.leader().name, world.disks["n3"].cluster_id) == ("s1", "c1")


def test_a_learner_joins_again_if_the_only_voter_lost_its_promotion():
    with GrownWorld(1, voters=2) as world:
        world.replace_disk("n1", world.first_disk, is_stray=False)
        world.nodes["n2"].engine.commit_index = world.nodes["n2"].commit = 1
        for node in world.nodes.values():
            node.engine.follow_roster(Roster({"n1": "", "n2": ""}, {}, {}))
        world.heal(300)
        assert list(world.leader().engine.members()) == ["n1", "n2"]


def test_a_wiped_first_node_ends_its_connection_to_a_cluster_without_a_leader():
    """The connection may be older than its own ID, and only a new handshake reports the cluster."""
    with GrownWorld(1, voters=2) as world:
        assert world.leader().name == "n1"
        world.replace_disk("n1", SimDisk(), is_stray=True)
        stray, closed = world.nodes["n1"].engine, []
        stray.transport.disconnect = closed.append
        world.heal(300)
        assert ({node.id for node in closed}, stray.superseded_by) == ({"n2"}, None)


def test_a_restored_cluster_removes_an_old_node_only_if_that_can_have_no_quorum():
    with GrownWorld(1) as world:
        engine = world.nodes["n3"].engine
        for name, is_removed in (("n1", False), ("n2", True)):
            world.crash(name)
            report = {"type": "foreign", "is_leader": True, "refuses_disk": True}
            engine.on_message(voter(name, ""), report)
            assert engine.expelled == is_removed
