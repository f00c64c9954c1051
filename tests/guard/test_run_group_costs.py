"""The cost of a run group of 1,000, relative to a small one."""

import sys

import pytest

from croncord.domain.model import ITEMS_MAX, ForEach, Rollout, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.state.apply import apply
from tests.support.builders import Cluster
from tests.support.linear_cost import assert_linear

pytestmark = pytest.mark.guard


class UncheckedCluster(Cluster):
    def do(self, command):
        return apply(self.state, command)

    def run_assigned(self, job, state=RunState.SUCCEEDED):
        self.decide()
        for run in [*self.state.runs_with_node(job.id)]:
            self.claim(run)
            self.finish(run, state)


def with_group(size, rollout, kind="items"):
    if kind == "items":
        cluster = UncheckedCluster()
        fields = {"for_each": ForEach(items=tuple(map(str, range(size))))}
    else:
        cluster = UncheckedCluster(*(f"n{number}" for number in range(size)))
        fields = {"target": Target(every_node=True)}
    job = cluster.add_job("group", "@manual", rollout=rollout, **fields)
    cluster.trigger(job)
    return cluster, job


@pytest.mark.parametrize(
    ("kind", "rollout", "state"),
    [
        ("items", Rollout(first=1, batch=5), RunState.SUCCEEDED),
        ("items", Rollout(), RunState.FAILED),
        ("items", Rollout(first=1), RunState.FAILED),
        ("nodes", Rollout(batch="10%"), RunState.SUCCEEDED),
        ("nodes", Rollout(first=1), RunState.FAILED),
    ],
)
def test_finishing_a_group_takes_linear_time(kind, rollout, state):
    def work(size):
        cluster, job = with_group(size, rollout, kind)
        while cluster.state.open_runs:
            cluster.run_assigned(job, state)

    assert_linear(work, ITEMS_MAX)


def test_a_large_group_is_assigned_in_several_short_steps():
    cluster, job = with_group(ITEMS_MAX, Rollout(batch=ITEMS_MAX))
    sizes = []
    while commands := cluster.plan().commands:
        (command,) = commands
        sizes.append(len(cluster.do(command).value))
    assert max(sizes) <= 200
    assert len(cluster.state.runs_with_node(job.id)) == ITEMS_MAX


def test_waiting_members_add_no_work_to_an_unrelated_run():
    def calls(size):
        cluster, _ = with_group(size, Rollout(batch=2))
        other, events = cluster.add_job("other", "@manual"), []
        cluster.decide()
        sys.setprofile(lambda *_: events.append(None))
        try:
            cluster.trigger(other)
            cluster.run_assigned(other)
        finally:
            sys.setprofile(None)
        return len(events)

    assert calls(10) * 1.05 >= calls(ITEMS_MAX)
