"""A cluster of the latest release is upgraded node by node, and turned back half way, while it works."""

import pytest

from croncord.domain.feature_level import LEVEL
from tests.support.nodes.fleet import wait_for
from tests.support.nodes.mixed_fleet import PATIENCE, MixedFleet
from tests.support.releases import releases
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.cluster

LATEST = releases()[-1]
NOW = None
"""The present code."""


@pytest.fixture
def fleet(tmp_path):
    with http_sink() as sink, MixedFleet(tmp_path, LATEST, sink) as running:
        running.settle()
        yield running


def level(node):
    return node.get("/api/v1/cluster")["level"]["agreed"]


def to_upgrade(node) -> list[str]:
    return [each["name"] for each in node.get("/api/v1/cluster")["level"]["nodes_below"]]


def test_nodes_are_upgraded_one_by_one_under_an_old_and_a_new_leader(fleet):
    first, second = fleet.followers()
    old_leader = fleet.leader()
    fleet.restart(first, NOW)
    fleet.check_on_time(old_leader, second)
    fleet.use(first, second)
    fleet.restart(old_leader, NOW)
    fleet.check_on_time(first, old_leader)
    fleet.use(second, old_leader)
    fleet.restart(second, NOW)
    fleet.use(second)
    wait_for(lambda: level(second) == LEVEL, PATIENCE, "the new level")
    fleet.check_on_time(*fleet.nodes)
    fleet.restart(first, NOW)  # its digest, rebuilt from a snapshot, must match the leader's
    fleet.use(first)
    fleet.finish()
    fleet.check_states()


def test_an_upgrade_is_turned_back_while_the_level_is_held(fleet):
    first, second = fleet.followers()
    old_leader = fleet.leader()
    fleet.restart(first, NOW)
    first.post("/api/v1/cluster/hold-level")
    fleet.check_on_time(old_leader, second)
    fleet.restart(old_leader, NOW)
    fleet.check_on_time(first, old_leader)
    wait_for(lambda: to_upgrade(first) == [second.name], PATIENCE, "the last old node to be named")
    fleet.restart(second, NOW)
    fleet.check_on_time(*fleet.nodes)
    fleet.use(second)
    assert (level(second), to_upgrade(second)) == (LATEST.level, [])
    fleet.restart(first, LATEST)
    fleet.check_on_time(second, old_leader)
    fleet.use(first, second)
    fleet.restart(old_leader, LATEST)
    fleet.restart(second, LATEST)
    fleet.check_on_time(*fleet.nodes)
    fleet.use(second)
    fleet.finish()
    fleet.check_states()
