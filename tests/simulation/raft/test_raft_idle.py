"""An idle group ticks rarely, and notices faults as early as a busy one."""

from collections import Counter

import pytest

from croncord.raft.engine import Engine
from croncord.raft.engine.idle import ALONE_WAIT_SECONDS, BUSY_WAIT_SECONDS, IDLE_AFTER_SECONDS
from tests.simulation.raft.steps import elect, isolate, world_of

STEP_SECONDS = 0.005


class Threads:
    """Ticks each engine as its thread does: when a message arrives, or when its wait is over."""

    def __init__(self, world):
        self.world = world
        self.wake_at = {}

    def run(self, seconds):
        """Return how often each node ticked."""
        world, ticks = self.world, Counter()
        for _ in range(round(seconds / STEP_SECONDS)):
            world.now += STEP_SECONDS
            receivers = {target for (_, target), queue in world.queues.items() if queue}
            world.deliver_all()
            for name, node in world.nodes.items():
                if name in receivers or world.now >= self.wake_at.get(name, 0):
                    self.wake_at[name] = world.now + node.engine.wait_seconds()
                    world.tick(name)
                    ticks[name] += 1
            world.check()
        return ticks

    def wait_of(self, name):
        return self.world.nodes[name].engine.wait_seconds()


@pytest.fixture
def idle():
    with world_of(Engine) as world:
        for node in world.nodes.values():
            conf = node.engine.conf
            conf.raftMinTimeout, conf.raftMaxTimeout, conf.leaderFallbackTimeout = 1.0, 2.0, 2.0
        elect(world, "n1")
        threads = Threads(world)
        threads.run(IDLE_AFTER_SECONDS + 1)
        yield threads


def test_an_idle_group_ticks_only_for_four_heartbeats_a_second(idle):
    term = idle.world.leader().engine.term
    ticks = idle.run(10)
    assert ticks == pytest.approx({"n1": 80, "n2": 40, "n3": 40}, abs=3)
    assert {node.engine.term for node in idle.world.nodes.values()} == {term}


def test_a_command_ends_the_idle_state_on_all_nodes(idle):
    command = idle.world.propose("n2")
    idle.wake_at["n2"] = 0
    idle.run(0.05)
    assert command in idle.world.acknowledged
    assert {idle.wait_of(name) for name in idle.world.nodes} == {BUSY_WAIT_SECONDS}


def test_followers_tick_often_long_before_an_unreachable_leader_times_out(idle):
    idle.world.blocked |= {("n1", "n2"), ("n1", "n3")}
    idle.run(0.4)
    assert {idle.wait_of(name) for name in idle.world.nodes} == {BUSY_WAIT_SECONDS}
    idle.run(2)
    assert idle.world.leader().name != "n1"


def test_a_lost_connection_ends_the_idle_state(idle):
    isolate(idle.world, "n3")
    assert {idle.wait_of(name) for name in idle.world.nodes} == {BUSY_WAIT_SECONDS}


def test_a_stalled_event_loop_ends_the_idle_state(idle):
    assert idle.wait_of("n1") > BUSY_WAIT_SECONDS
    idle.world.nodes["n1"].engine.loop_lag_seconds = 0.25
    assert idle.wait_of("n1") == BUSY_WAIT_SECONDS


def test_a_single_node_sleeps_until_it_gets_work():
    with world_of(Engine, voters=1) as world:
        threads = Threads(world)
        threads.run(IDLE_AFTER_SECONDS + 1)
        assert threads.run(2 * ALONE_WAIT_SECONDS) == {"n1": 2}
        world.nodes["n1"].engine.note_work()
        assert threads.wait_of("n1") == BUSY_WAIT_SECONDS
