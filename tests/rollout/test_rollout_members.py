"""A cluster that the latest release's role has set up is upgraded, grows and shrinks.

The tests build on each other and run in the order in which they stand here.
"""

import pytest

from tests.support.releases import releases
from tests.support.system.ssh_hosts import wait_for
from tests.testbed import builds

pytestmark = pytest.mark.slow

LATEST = releases()[-1]


@pytest.fixture(scope="module")
def cluster(lab):
    playbooks = LATEST.source / "deploy" / "ansible"
    recap = lab.play("site.yml", wheel=builds.latest_wheel(), playbooks=playbooks)
    assert (recap.failed, recap.unreachable) == (0, 0), recap.output
    answer = lab.call(lab.hosts[0], "POST", "/api/v1/jobs", {"name": "old", "script": "echo on\n"})
    assert answer.status == 201, answer
    return lab


def play(lab, playbook, *options, **given):
    recap = lab.play(playbook, *options, **given)
    assert (recap.failed, recap.unreachable) == (0, 0), recap.output
    return recap


def release_of(lab, host):
    return lab.ssh(host, "readlink /opt/croncord/current").strip().rpartition("/")[2]


def members(lab):
    """Return the nodes that the first host knows, and see that the old job is there and all is well."""
    first = lab.hosts[0]
    assert lab.get(first, "/api/v1/jobs/old")["name"] == "old"
    wait_for(lambda: "Healthy" in lab.ssh(first, "croncord cluster status"), 60, "health")
    return [node["name"] for node in lab.get(first, "/api/v1/nodes")["items"]]


def test_an_upgrade_with_the_level_held_can_be_taken_back(cluster, wheel):
    first = cluster.hosts[0]
    old = release_of(cluster, first)
    play(cluster, "upgrade.yml", wheel=wheel, croncord_hold_level=True)
    level = cluster.get(first, "/api/v1/cluster")["level"]
    assert (level["agreed"], level["nodes_below"], bool(level["held_by"])) == (
        LATEST.level,
        [],
        True,
    )
    play(cluster, "upgrade.yml", croncord_release=old)
    assert {release_of(cluster, host) for host in cluster.hosts} == {old}
    assert members(cluster) == ["node1", "node2", "node3"]


def test_the_level_rises_once_it_is_released(cluster, wheel):
    play(cluster, "upgrade.yml", wheel=wheel, croncord_hold_level=False)

    def is_newest():
        level = cluster.get(cluster.hosts[0], "/api/v1/cluster")["level"]
        return level["agreed"] == level["newest"] > LATEST.level

    wait_for(is_newest, 30, "the newest level")
    assert members(cluster) == ["node1", "node2", "node3"]


def test_a_host_that_is_new_in_the_inventory_joins(cluster, wheel):
    cluster.up(4)
    play(cluster, "site.yml", wheel=wheel)
    assert members(cluster) == ["node1", "node2", "node3", "node4"]


@pytest.mark.parametrize("options", [(), ("--check",)])
def test_a_second_run_changes_nothing(cluster, wheel, options):
    recap = play(cluster, "site.yml", *options, wheel=wheel)
    assert recap.changed == 0, recap.output


def test_after_node_remove_the_cluster_is_upgraded_without_that_host(cluster, next_wheel):
    first, gone = cluster.hosts[0], cluster.hosts[3]
    old = release_of(cluster, gone)
    cluster.ssh(first, f"croncord node remove {gone.name}")
    recap = play(cluster, "upgrade.yml", wheel=next_wheel)
    assert "was removed from the cluster" in recap.output
    assert release_of(cluster, gone) == old != release_of(cluster, first)
    cluster.take_out(gone)
    play(cluster, "upgrade.yml", wheel=next_wheel)  # the others no longer ask it to be let in
    assert play(cluster, "upgrade.yml", wheel=next_wheel).changed == 0
    assert members(cluster) == ["node1", "node2", "node3"]


def test_it_stops_at_the_first_host_that_does_not_come_back_and_says_why(cluster, wheel):
    broken = next(host for host in cluster.hosts if host != cluster.leader())
    before = {host: release_of(cluster, host) for host in cluster.hosts if host != broken}
    cluster.ssh(broken, "touch /var/lib/croncord/restoring")
    recap = cluster.play("upgrade.yml", wheel=wheel)
    assert recap.failed == 1
    assert "a restore was interrupted" in recap.output
    later = [host for host in before if release_of(cluster, host) == before[host]]
    assert cluster.leader() in later
    cluster.ssh(broken, "rm /var/lib/croncord/restoring")
    play(cluster, "site.yml", wheel=wheel)


def test_a_host_that_is_taken_off_leaves_the_cluster(cluster, wheel):
    gone = cluster.hosts[2]
    play(cluster, "remove.yml", "--limit", gone.name)
    assert members(cluster) == ["node1", "node2"]
    play(cluster, "site.yml", wheel=wheel)
    assert members(cluster) == ["node1", "node2", "node3"]
