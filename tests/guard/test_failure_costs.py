"""The cost of one result does not depend on the number of nodes or open failures."""

import pytest

from croncord.domain.model import Dependency, Target
from croncord.domain.runs.lifecycle import RunState
from tests.guard.test_run_group_costs import UncheckedCluster
from tests.support.builders import at, node
from tests.support.linear_cost import assert_linear

pytestmark = pytest.mark.guard


def with_workers(nodes):
    cluster = UncheckedCluster()
    for name in (f"w{number}" for number in range(nodes - 3)):
        cluster.state.nodes[name] = node(name, role="worker")
    return cluster


@pytest.mark.parametrize("level", [4, 5])
def test_every_node_results_take_linear_time(level):
    # Below feature level 5, each failing node is in the job's alert state.
    states = [RunState.SUCCEEDED] if level == 4 else [RunState.FAILED, RunState.SUCCEEDED]

    def work(size):
        cluster = with_workers(size)
        cluster.state.level = level
        job = cluster.add_job(schedule="@manual", target=Target(every_node=True))
        for second, state in enumerate(states):
            cluster.now = at(second)
            cluster.trigger(job)
            cluster.run_assigned(job, state)
        assert cluster.state.last_state(job.id) == "succeeded"

    assert_linear(work, 1600)


def test_a_join_after_an_every_node_job_takes_linear_time():
    def work(size):
        cluster = with_workers(size)
        job = cluster.add_job(schedule="@manual", target=Target(every_node=True))
        join = cluster.add_job("join", "@manual", after=(Dependency(job="job"),), after_mode="all")
        cluster.trigger(job)
        cluster.run_assigned(job)
        (run,) = cluster.state.runs_of_job(join.id)
        assert len(run.joined) == size

    assert_linear(work, 1600)


def test_open_failures_of_one_job_take_linear_time():
    def work(size):
        cluster = UncheckedCluster()
        job = cluster.add_job(schedule="@manual")
        for state, expected in ((RunState.FAILED, size), (RunState.SUCCEEDED, 0)):
            for number in range(size):
                cluster.trigger(job, key=f"{state}{number}", environment={"FILE": str(number)})
                cluster.run_assigned(job, state)
            assert len(cluster.state.failures) == expected

    assert_linear(work, 1600)
