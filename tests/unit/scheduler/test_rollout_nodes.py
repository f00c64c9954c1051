"""Rollouts of every-node jobs while nodes and the job change."""

import pytest

from croncord.domain.model import Dependency, ForEach, Rollout, Target
from croncord.domain.runs.lifecycle import RunState
from croncord.state.cluster.nodes import DrainNode, RemoveNode
from croncord.state.groups.group import GROUPS
from croncord.state.jobs import DeleteJob
from croncord.state.runs.endings import CASCADE_MAX
from tests.support.builders import Cluster, at


def rolling(**settings):
    cluster = Cluster("a", "b", "c", "d", leader="d")
    return cluster, cluster.add_job(target=Target(every_node=True), rollout=Rollout(**settings))


def started(cluster):
    cluster.decide()
    return sorted(cluster.claim_all(), key=lambda run: run.target)


@pytest.mark.parametrize("cause", ["down", "drained", "removed"])
def test_the_next_node_replaces_an_unavailable_canary(cause):
    cluster, job = rolling(first=1, max_failures=0)
    cluster.add_job("next", "@manual", after=(Dependency(job="job"),))
    cluster.trigger(job)
    if cause == "down":
        cluster.silent = {"a": 100}
    elif cause == "drained":
        cluster.do(DrainNode(at=cluster.now, name="a", draining=True))
    else:
        cluster.do(RemoveNode(at=cluster.now, name="a", force=True))
    for expected in (["b"], ["c", "d"]):
        runs = started(cluster)
        assert [run.target for run in runs] == expected
        for run in runs:
            cluster.finish(run)
    assert cluster.rows[0].state is RunState.MISSED
    assert [run.job for run in started(cluster)] == ["next"]


def test_a_node_that_is_back_at_its_turn_runs():
    cluster, _ = rolling(batch=1)
    cluster.silent = {"b": 100}
    cluster.run_until(at(60))
    cluster.silent = {}
    cluster.finish(*started(cluster))
    assert [run.target for run in started(cluster)] == ["b"]


def test_a_missed_node_neither_shortens_nor_repeats_the_pause():
    cluster, job = rolling(batch=1, pause_seconds=20)
    cluster.trigger(job)
    cluster.finish(*started(cluster))
    cluster.silent = {"b": 100}
    cluster.run_until(at(19.5))
    assert [(run.target, run.due_at) for run in started(cluster)] == [("c", at(20))]


def test_deleting_the_job_leaves_nothing_behind():
    cluster, job = rolling(batch=1)
    cluster.trigger(job)
    (run,) = started(cluster)
    cluster.do(DeleteJob(at=cluster.now, job_id=job.id))
    cluster.finish(run)
    assert [row.state for row in cluster.rows] == ["skipped"] * 3 + ["succeeded"]
    assert not cluster.open_runs()
    assert not GROUPS.of(cluster.state)


def test_the_failure_handler_starts_after_the_largest_group_stops():
    cluster = Cluster()
    items = ForEach(items=tuple(map(str, range(CASCADE_MAX))))
    job = cluster.add_job(for_each=items, rollout=Rollout(first=1))
    cluster.add_job("undo", "@manual", after=(Dependency(job="job", on="failure"),))
    cluster.trigger(job)
    cluster.finish(*started(cluster), RunState.FAILED)
    assert len(cluster.rows) == CASCADE_MAX
    assert [run.job for run in cluster.open_runs()] == ["undo"]
