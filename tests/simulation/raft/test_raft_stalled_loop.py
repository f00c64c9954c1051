"""A leader whose event loop stalls transfers leadership, and leadership does not flap."""

import pytest

from croncord.raft.engine import Engine
from croncord.raft.engine.stalls import CALM_SECONDS, LEADERLESS_TIMEOUTS, STALL_TIMEOUTS
from tests.simulation.raft.steps import elect, isolate, settle, world_of

STEP_SECONDS = 0.05


@pytest.fixture
def world():
    with world_of(Engine) as running:
        elect(running, "n1")
        yield running


def stall(world, names, stalls):
    """Stall these loops for a multiple of the time that counts as a stall; return the successive leaders."""
    engines = [world.nodes[name].engine for name in names]
    seconds = stalls * STALL_TIMEOUTS * engines[0].conf.raftMaxTimeout
    leaders = []
    for step in range(round(seconds / STEP_SECONDS)):
        for engine in engines:
            engine.loop_lag_seconds = step * STEP_SECONDS
        settle(world, rounds=1, seconds=STEP_SECONDS)
        if (leader := world.leader()) and leaders[-1:] != [leader.name]:
            leaders.append(leader.name)
    for engine in engines:
        engine.loop_lag_seconds = 0.0
    settle(world)
    return leaders


def transfers(world):
    return sum(node.engine.stall_transfers for node in world.nodes.values())


def commits(world):
    command = world.propose(world.leader().name)
    settle(world)
    return command in world.acknowledged


def test_a_short_stall_changes_nothing(world):
    assert stall(world, ["n1"], 0.9) == ["n1"]


def test_a_stalled_leader_transfers_leadership_once_and_logs_it(world, caplog):
    assert stall(world, ["n1"], 10) == ["n1", "n3"]
    assert transfers(world) == caplog.text.count("its event loop has not responded") == 1
    assert commits(world)


def test_a_transfer_takes_one_term_and_no_election_timeout(world):
    engine = world.nodes["n1"].engine
    term = engine.term
    assert engine.hand_leadership_over()
    settle(world, rounds=10, seconds=engine.conf.raftMinTimeout / 50)
    assert (world.leader().name, world.leader().engine.term) == ("n3", term + 1)


def test_a_stalled_follower_is_passed_over(world):
    assert stall(world, ["n1", "n3"], 4) == ["n1", "n2"]


def test_a_follower_that_is_behind_is_passed_over(world):
    isolate(world, "n3")
    assert commits(world)
    assert stall(world, ["n1"], 3) == ["n1", "n2"]


def test_the_leader_stays_when_all_nodes_stall(world):
    assert stall(world, ["n1", "n2", "n3"], 9.2) == ["n1"]
    assert transfers(world) == 0
    assert commits(world)


def test_a_single_voter_continues():
    with world_of(Engine, voters=1) as world:
        assert stall(world, ["n1"], 5) == ["n1"]
        assert transfers(world) == 0
        assert commits(world)


@pytest.mark.parametrize("seed", range(5))
def test_a_stalled_node_does_not_win_an_election(seed):
    with world_of(Engine, seed=seed) as world:
        elect(world, "n1")
        world.nodes["n2"].engine.loop_lag_seconds = 60.0
        world.crash("n1")
        settle(world, rounds=100)
        assert world.leader().name == "n3"
        assert world.nodes["n2"].engine.stall_transfers == 0


def test_a_stalled_node_with_the_newest_entries_passes_them_on(world):
    isolate(world, "n3")
    assert commits(world)
    world.crash("n1")
    world.connect("n2", "n3")
    stalled = world.nodes["n2"].engine
    stalled.loop_lag_seconds = 60.0
    settle(
        world, rounds=round(3 * LEADERLESS_TIMEOUTS * stalled.conf.raftMaxTimeout / STEP_SECONDS)
    )
    assert (world.leader().name, stalled.stall_transfers) == ("n3", 1)


def test_transfers_end_when_every_leader_stalls_and_resume_after_a_calm_period(world):
    for _ in range(12):
        stall(world, [world.leader().name], 1.5)
    assert transfers(world) <= len(world.nodes)
    leader = world.leader()
    assert stall(world, [leader.name], 1.5) == [leader.name]
    leader.engine._stalled_at -= CALM_SECONDS
    assert len(stall(world, [leader.name], 1.5)) == 2
