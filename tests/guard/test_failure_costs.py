"""The cost of one result does not depend on the number of nodes or open failures."""

import hashlib
import sys
from collections import Counter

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


def test_every_node_results_take_linear_time():
    def work(size):
        cluster = with_workers(size)
        job = cluster.add_job(schedule="@manual", target=Target(every_node=True))
        for second, state in enumerate([RunState.FAILED, RunState.SUCCEEDED]):
            cluster.now = at(second)
            cluster.trigger(job)
            cluster.run_assigned(job, state)
        assert cluster.state.last_state(job.id) == "succeeded"

    assert_linear(work, 1600)


@pytest.mark.parametrize("state", [RunState.SUCCEEDED, RunState.FAILED])
def test_a_node_costs_as_many_calls_and_hashed_bytes_among_many(state, monkeypatch):
    work, blake2b = Counter(), hashlib.blake2b

    def counting(data, **options):
        work["bytes"] += len(data)
        return blake2b(data, **options)

    def count_call(*_):
        work["calls"] += 1

    def per_node(nodes):
        cluster = with_workers(nodes)
        job = cluster.add_job(target=Target(every_node=True))
        cluster.now = job.next_due
        work.clear()
        sys.setprofile(count_call)
        try:
            cluster.run_assigned(job, state)
            cluster.state.digest()
        finally:
            sys.setprofile(None)
        assert cluster.state.last_state(job.id) == state
        return work["calls"] / nodes, work["bytes"] / nodes

    monkeypatch.setattr(hashlib, "blake2b", counting)
    per_node(3)  # fills caches
    for few, many in zip(per_node(20), per_node(200), strict=True):
        assert 0 < many <= 1.1 * few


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
