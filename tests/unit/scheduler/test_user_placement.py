"""Runs go to the nodes that can run them as their user."""

import pytest

from croncord.domain.model import Misfire, Target
from croncord.protocol.unix_users import UnixUsers
from croncord.state.cluster.nodes import PutNode
from tests.support.builders import Cluster, at, node


@pytest.fixture
def cluster():
    """Only the leader, which placement avoids, runs as root."""
    cluster = Cluster("n1", "n2")
    cluster.users = {
        "n1": UnixUsers(own="root", can_switch=True, usable="ada croncord"),
        "n2": UnixUsers(own="croncord"),
    }
    return cluster


def placed(cluster, *users):
    runs = [f"job{index}" for index in range(len(users))]
    for name, user in zip(runs, users, strict=True):
        cluster.trigger(cluster.add_job(name, "@manual", user=user))
    cluster.decide()
    return [run.node for run in sorted(cluster.open_runs(), key=lambda run: run.job)]


def test_each_run_goes_to_a_node_with_its_user_or_else_to_any(cluster):
    assert placed(cluster, "root", "", "ada", "croncord", "ad") == ["n1", "n2", "n1", "n2", "n2"]


def test_a_node_without_a_report_stays_eligible(cluster):
    del cluster.users["n2"]
    assert placed(cluster, "root") == ["n2"]


def test_a_node_that_cannot_list_users_is_avoided_only_for_missing_ones(cluster):
    cluster.users["n2"] = UnixUsers(own="root", can_switch=True, missing="ada")
    assert placed(cluster, "ada", "croncord") == ["n1", "n2"]


def test_runs_that_wait_for_the_root_node_do_not_block_others(cluster):
    cluster.do(PutNode(at=cluster.now, node=node("n1", max_runs=1)))
    assert placed(cluster, "root", "root", "root", "") == ["n1", None, None, "n2"]


def test_a_run_is_missed_while_the_only_root_node_is_down(cluster):
    cluster.leader, cluster.silent = "n2", {"n1": 100.0}
    cluster.add_job(user="root", misfire=Misfire(window_seconds=5))
    cluster.run_until(at(70))
    assert [(it.state, it.reason) for it in cluster.rows] == [("missed", "node_down")]


def test_an_every_node_job_leaves_out_no_node(cluster):
    cluster.add_job(user="root", target=Target(every_node=True))
    cluster.run_until(at(60))
    assert {run.node for run in cluster.open_runs()} == {"n1", "n2"}
