"""The cluster remembers what a replacement inherits from the previous node of its name."""

import pytest
from msgspec.structs import replace

from croncord.state.cluster.former_nodes import FormerNode, former_node
from croncord.state.cluster.nodes import PutNode, RemoveNode
from tests.support.builders import node
from tests.unit.state.cluster.test_worker_identities import TEAM_A, Pool

ROOT_WORKER = FormerNode("worker", "root", ("team-a",), TEAM_A)


@pytest.fixture
def pool():
    pool = Pool()
    pool.token(labels=TEAM_A, only_for=("team-a",))
    pool.admit()
    pool.introduce(service_user="root")
    return pool


def test_a_node_is_remembered_while_it_is_listed_and_after_its_removal(pool):
    assert former_node(pool.state, "w1") == ROOT_WORKER
    pool.apply(RemoveNode, name="w1")
    assert former_node(pool.state, "w1") == ROOT_WORKER
    assert former_node(pool.state, "w2") is None


def test_a_replacement_that_never_started_does_not_erase_the_user(pool):
    pool.mark_down()
    pool.token("again", name="w1")
    pool.admit(token_id="again")  # an id
    assert former_node(pool.state, "w1").service_user == "root"
    pool.apply(RemoveNode, name="w1")
    assert former_node(pool.state, "w1").service_user == "root"


def test_the_last_node_of_a_name_counts(pool):
    pool.apply(RemoveNode, name="w1")
    pool.apply(PutNode, node=node("w1", role="observer", disk="new", service_user="croncord"))
    pool.apply(RemoveNode, name="w1")
    assert former_node(pool.state, "w1") == FormerNode("observer", "croncord", (), {})


def test_an_ephemeral_worker_leaves_nothing():
    pool = Pool()
    pool.join(ephemeral_seconds=60)
    assert former_node(pool.state, "w1") is None
    pool.mark_down()
    pool.apply(RemoveNode, name="w1", deregisters=True)
    assert former_node(pool.state, "w1") is None


def test_a_removed_worker_without_a_stored_role_is_known_by_its_keys():
    pool = Pool()
    pool.join()
    pool.apply(RemoveNode, name="w1")
    record = pool.state.removed["disk of w1"]
    pool.state.removed["disk of w1"] = replace(record, role=None)
    assert former_node(pool.state, "w1") == FormerNode("worker", "", (), {})
