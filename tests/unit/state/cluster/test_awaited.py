"""The nodes that have not returned since a restore, and their removal."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from croncord.domain.feature_level import LEVEL
from croncord.domain.model import Target
from croncord.domain.runs.lifecycle import Reason
from croncord.service.cluster.job_checks import jobs_without_node
from croncord.state.cluster.awaited import BY_RESTORE, awaited_nodes
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.notifications.cluster_problems import CHECKED_SINCE
from croncord.state.restoring import RestoreParameters, Restoring
from tests.support.builders import Cluster, node
from tests.support.state.problem_cluster import ProblemCluster
from tests.support.state.restores import LABELS, Disk, back_up, join, restore


@pytest.fixture
def cluster():
    """n1 was restored. The worker w1 has a monthly autonomous job, and e1 was ephemeral."""
    cluster = Cluster("n1")
    for name in ("n1", "n2"):
        join(cluster, name, disk=name)
    join(cluster, "w1", disk="w1", role="worker", level=LEVEL)
    join(cluster, "e1", disk="e1", role="worker", ephemeral_seconds=300)
    cluster.add_job(schedule="0 3 1 * *", autonomous=True, target=Target(nodes=("w1",)))
    parameters = RestoreParameters(
        at=cluster.now,
        backup_at=cluster.now,
        cluster_id="new",
        session_key=b"s" * 32,
        nodes=(node("n1", up=False, joining=True, disk=""),),
        rows_per_job=10,
    )
    list(Restoring(cluster.state, parameters, Disk()).steps())
    cluster.now += timedelta(hours=1)
    return cluster


def remove(cluster, name, **fields):
    return cluster.do(RemoveNode(at=cluster.now, by="user:ada", name=name, **fields))


def removals(cluster, name):
    return [(it.by, it.at) for it in cluster.state.removed.values() if it.name == name]


def test_a_node_is_awaited_until_it_joins_unless_it_was_ephemeral(cluster):
    assert [*awaited_nodes(cluster.state)] == ["n2", "w1"]
    join(cluster, "n2", disk="new")
    assert [*awaited_nodes(cluster.state)] == ["w1"]


async def test_removing_an_awaited_node_is_a_real_removal(cluster):
    assert await jobs_without_node(cluster.state) == {}
    assert remove(cluster, "w1").refusal is None
    assert removals(cluster, "w1") == [("user:ada", cluster.now)]
    assert [*awaited_nodes(cluster.state)] == ["n2"]
    assert not cluster.state.delegations
    assert "w1 was removed" in (await jobs_without_node(cluster.state))["id-job"]
    assert remove(cluster, "w1").refusal.code == "not_found"


def test_removing_a_replacement_that_never_started_removes_the_former_host_too(cluster):
    admitted = node("w1", role="worker", disk="", up=False, joining=True)
    cluster.do(PutNode(at=cluster.now, node=admitted))
    assert cluster.state.delegations
    assert remove(cluster, "w1").refusal is None
    assert [by for by, _ in removals(cluster, "w1")] == ["user:ada"]
    assert "w1" not in awaited_nodes(cluster.state)
    assert not cluster.state.delegations


def test_a_worker_cannot_deregister_an_awaited_node(cluster):
    assert remove(cluster, "w1", deregisters=True).refusal.code == "not_found"
    assert [by for by, _ in removals(cluster, "w1")] == [BY_RESTORE]


@pytest.mark.parametrize(("days", "awaited"), [(0, ["n2", "w1"]), (30, ["w1"])])
def test_a_restore_long_before_the_upgrade_leaves_only_nodes_that_have_jobs(cluster, days, awaited):
    CHECKED_SINCE.of(cluster.state)[""] = cluster.now + timedelta(days)
    assert [*awaited_nodes(cluster.state)] == awaited


@pytest.mark.parametrize("is_admitted", [False, True])
@pytest.mark.parametrize(("labels", "count"), [(LABELS, 1), ({}, 0)])
def test_the_failure_of_an_awaited_node_is_open_until_it_is_known_to_have_left_the_target(
    is_admitted, labels, count
):
    cluster = ProblemCluster()
    join(cluster, "w1", disk="w1", role="worker", labels=LABELS)
    job = cluster.job(target=Target(every_node=True))
    restore(cluster, back_up(cluster))
    if is_admitted:
        join(cluster, "w1", disk="", role="worker", up=False, joining=True)
    cluster.ends(job, "lost", Reason.UNREPORTED, target="w1")
    narrower = replace(job.spec, target=Target(every_node=True, labels=LABELS))
    assert cluster.do(cluster.put_job(narrower, job.id)).refusal is None
    assert len(cluster.state.failures) == 1
    join(cluster, "w1", disk="new", role="worker", labels=labels)
    assert len(cluster.state.failures) == count
