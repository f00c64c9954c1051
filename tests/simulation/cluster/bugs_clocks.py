"""Planted bugs about clocks that are wrong for a while."""

from croncord.clock import cluster
from croncord.node.agent import starter
from croncord.scheduler import planner
from tests.simulation.cluster.bugs import Patch, bug


@bug("unexplained", "no-recovery")
def what_a_wrong_clock_decided_stays(patch: Patch) -> None:
    """After the clock was ahead, jobs wait until that time comes again."""
    patch(planner, "reschedule", lambda *_arguments: None)


@bug("early")
def scripts_go_by_the_leaders_clock_alone(patch: Patch) -> None:
    """A script begins when its instant has come on the leader, whatever its own machine says."""
    early = starter.Starter._early_seconds
    patch(starter.Starter, "_early_seconds", lambda self, run: (early(self, run)[0],) * 2)


@bug("clock")
def each_node_believes_its_own_clock(patch: Patch) -> None:
    """The leader decides by what its machine's clock says, though all others contradict it."""

    def gullible(told, _kept, _others, **_more):
        return cluster.Verdict(told, is_of_machine=True)

    patch(cluster, "judge", gullible)
