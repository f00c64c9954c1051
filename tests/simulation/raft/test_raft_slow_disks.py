"""A slow disk delays an election and never prevents it."""

import math

import pytest

from croncord.raft.engine import Engine
from croncord.raft.engine.leader_election import RETRY
from croncord.raft.engine.pysyncobj_base import CANDIDATE, FOLLOWER, LEADER
from tests.simulation.raft.steps import elect, settle, world_of

pytestmark = pytest.mark.heavy

PATIENCE_FLUSHES, PATIENCE_SECONDS = 12, 15


def seconds_without_a_leader(engine_class, flush_seconds, *, seed=1, slow=("n2", "n3")):
    """Kill the leader while disks are slow; a leader counts once it has got something agreed."""
    with world_of(engine_class, seed=seed) as world:
        elect(world, "n1")
        world.slow = dict.fromkeys(slow, flush_seconds)
        world.crash("n1")
        began = world.now
        command = None
        while command is None or command not in world.acknowledged:
            if world.now - began > PATIENCE_SECONDS + PATIENCE_FLUSHES * flush_seconds:
                return math.inf
            leader = world.leader()
            if leader is not None and command is None:
                command = world.propose(leader.name)
            elif leader is None:
                command = None
            settle(world, rounds=1, seconds=0.02)
        return world.now - began


class GivesUpByTheClock(Engine):
    """As it was: half a timeout, the own flush within it, and later votes do not count."""

    def _ask_for_prevotes(self):
        if self.role == CANDIDATE:
            self.role = FOLLOWER
        super()._ask_for_prevotes()

    def _start_election(self, *, transfer):
        deadline = self.now() + RETRY * self.election_timeout()
        super()._start_election(transfer=transfer)
        self.election_deadline = deadline


class LeadsAlone(Engine):
    """As it was: only a leader's other thread speaks while its disk is slow."""

    def beat(self):
        if self.role == LEADER and self._may_send:
            super().beat()


@pytest.mark.parametrize("slow", [("n2", "n3"), ("n2",), ("n3",)], ids="+".join)
@pytest.mark.parametrize("flush_seconds", [0.0, 0.25, 0.4, 0.6, 1.5, 4.0, 9.0])
def test_a_leader_that_dies_while_disks_are_slow_is_replaced(flush_seconds, slow):
    for seed in range(5):
        assert seconds_without_a_leader(Engine, flush_seconds, seed=seed, slow=slow) < math.inf


@pytest.mark.slow
@pytest.mark.parametrize(
    ("engine_class", "flush_seconds"), [(GivesUpByTheClock, 0.6), (LeadsAlone, 4.0)]
)
def test_the_simulation_finds_an_election_that_a_slow_disk_prevents(engine_class, flush_seconds):
    found = [seconds_without_a_leader(engine_class, flush_seconds, seed=s) for s in range(5)]
    assert math.inf in found


class RunsTheTimerOfPysyncobj(Engine):
    """As it was: pysyncobj compares the deadline with a clock that it reads anew."""

    @property
    def election_deadline(self):
        return self._SyncObj__raftElectionDeadline

    @election_deadline.setter
    def election_deadline(self, deadline):
        self._SyncObj__raftElectionDeadline = deadline


def begins_an_election_without_asking(engine_class):
    """Let the deadline lie between any two looks at the clock."""
    with world_of(engine_class) as world:
        elect(world, "n1")
        engine = world.nodes["n2"].engine
        term = engine.term
        for looks in range(50):
            engine._last_tick = world.now
            engine.election_deadline = world.now + looks * 1e-6
            world.tick("n2")
        return engine.term > term


def test_pysyncobj_never_begins_an_election_by_itself():
    assert not begins_an_election_without_asking(Engine)
    assert begins_an_election_without_asking(RunsTheTimerOfPysyncobj)
