"""Every-node runs that are due while their node restarts."""

from datetime import timedelta

import pytest

from croncord.domain.model import Target, WaitCondition
from croncord.state.cluster.nodes import DrainNode, PutNode
from tests.support.builders import NOON, Cluster, node


def be_silent(cluster, since, until):
    """Let n3 miss its reports, while the other nodes finish their runs."""
    for second in range(since, until + 1):
        cluster.now, cluster.silent = NOON + timedelta(seconds=second), {"n3": second - since}
        cluster.decide()
        for run in cluster.open_runs():
            if run.target != "n3" and run.due_at <= cluster.now:
                cluster.claim(run)
                cluster.finish(run)


def come_back(cluster):
    cluster.silent = {}
    cluster.decide()
    while runs := cluster.claim_all():
        for run in runs:
            cluster.finish(run)
        cluster.decide()


def results(cluster):
    return [(it.state, it.reason) for it in cluster.rows if it.target == "n3"]


def cluster_with_job(**fields):
    cluster = Cluster()
    return cluster, cluster.add_job(target=Target(every_node=True), **fields)


@pytest.mark.parametrize("overlap", ["skip", "allow", "queue_one", "replace"])
def test_the_run_starts_when_its_node_is_back(overlap):
    cluster, _ = cluster_with_job(overlap=overlap)
    be_silent(cluster, 45, 75)
    assert not cluster.state.nodes["n3"].up
    come_back(cluster)
    assert results(cluster) == [("succeeded", None)]


@pytest.mark.parametrize("overlap", ["skip", "allow", "queue_one", "queue_all", "replace"])
def test_the_runs_are_missed_when_the_node_has_been_unreachable_for_30_seconds(overlap):
    cluster, _ = cluster_with_job(schedule="@every 10s", overlap=overlap)
    be_silent(cluster, 1, 32)
    assert results(cluster) == [("missed", "node_down")] * 3
    assert not cluster.open_runs()


def test_a_new_leader_does_not_wait_for_a_node_that_has_long_been_down():
    cluster, _ = cluster_with_job()
    be_silent(cluster, 0, 45)
    cluster.quiet = frozenset({"n3"})
    be_silent(cluster, 46, 60)
    assert results(cluster) == [("missed", "node_down")]


def test_no_run_waits_for_a_drained_node():
    cluster, _ = cluster_with_job()
    cluster.do(DrainNode(at=cluster.now, name="n3", draining=True))
    be_silent(cluster, 45, 60)
    assert results(cluster) == [("missed", "node_down")]


@pytest.mark.parametrize(("ephemeral_seconds", "waiting"), [(0, ["n3"]), (300, [])])
def test_no_run_waits_for_an_ephemeral_worker(ephemeral_seconds, waiting):
    cluster = Cluster("n1", "n2")
    worker = node("n3", role="worker", ephemeral_seconds=ephemeral_seconds, changed_at=NOON)
    cluster.do(PutNode(at=NOON, node=worker))
    cluster.add_job(target=Target(every_node=True))
    be_silent(cluster, 45, 60)
    assert [run.target for run in cluster.open_runs()] == waiting


def test_no_run_with_conditions_waits_for_its_node():
    cluster, _ = cluster_with_job(wait_for=(WaitCondition(file="/in/orders.csv"),))
    cluster.now, cluster.silent = NOON + timedelta(seconds=60), {"n3": 15}
    cluster.decide()
    assert results(cluster) == [("missed", "node_down")]


def test_a_manual_run_waits_for_its_whole_misfire_window():
    cluster, job = cluster_with_job(schedule="@manual")
    be_silent(cluster, 0, 10)
    cluster.trigger(job, node="n3")
    cluster.silent = {"n3": 60}
    cluster.run_until(NOON + timedelta(seconds=60))
    come_back(cluster)
    assert results(cluster) == [("succeeded", None)]
