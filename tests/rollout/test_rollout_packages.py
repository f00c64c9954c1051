"""Packages and workers by the role: a cluster changes over from wheels, workers join, all are upgraded.

The tests build on each other and run in the order in which they stand here. The playbooks are a copy of
their directory, as somebody has them who has nothing else of the repository.
"""

import os
import shutil
from pathlib import Path

import pytest

from tests.support.system.debian_packages import next_release
from tests.support.system.ssh_hosts import PLAYBOOKS, wait_for

pytestmark = pytest.mark.slow

WORKERS = ("node4", "node5")
WORKER_GROUP = "[croncord]\n{0}\n[workers]\n{0}\n[workers:vars]\ncroncord_role=worker\n"


@pytest.fixture(scope="module")
def package():
    return Path(os.environ["CRONCORD_TEST_PACKAGE"])


@pytest.fixture(scope="module")
def next_package(package, tmp_path_factory):
    return next_release(package, tmp_path_factory.mktemp("next"))


@pytest.fixture(scope="module")
def play(tmp_path_factory):
    playbooks = tmp_path_factory.mktemp("copy") / "ansible"
    shutil.copytree(PLAYBOOKS, playbooks)
    workers = playbooks / "workers.ini"
    workers.write_text(WORKER_GROUP.format("\n".join(WORKERS)))

    def run(lab, playbook, *options, package=None, fails=False, **given):
        if len(lab.hosts) > 3:
            options += ("--inventory", str(workers))
        if package is not None:
            given["croncord_package"] = str(package)
        recap = lab.play(playbook, *options, playbooks=playbooks, **given)
        assert (recap.failed + recap.unreachable > 0) == fails, recap.output
        return recap

    return run


def versions(lab):
    show = "dpkg-query --show --showformat='${Version}' croncord"
    return {host.name: lab.ssh(host, show) for host in lab.hosts}


def nodes(lab):
    return {node["name"]: node for node in lab.get(lab.hosts[0], "/api/v1/nodes")["items"]}


def test_a_cluster_of_wheels_changes_over_to_the_package_and_keeps_all(cluster, play, package):
    first = cluster.hosts[0]
    script = {"name": "long", "script": "sleep 60; echo whole\n", "user": "nobody"}
    assert cluster.call(first, "POST", "/api/v1/jobs", script).status == 201
    run = cluster.call(first, "POST", "/api/v1/jobs/long/run", {}).json()["id"]
    cluster.wait_run(first, run, "running")

    play(cluster, "upgrade.yml", package=package)

    assert len(set(versions(cluster).values())) == 1
    for host in cluster.hosts:
        assert cluster.ssh(host, "readlink /opt/croncord/current").strip() == "/usr/lib/croncord"
    ended = cluster.wait_run(first, run)
    assert (ended["state"], ended["attempt"]) == ("succeeded", 1), ended
    assert play(cluster, "site.yml", package=package).changed == 0


def test_workers_join_once_they_are_in_the_inventory(cluster, play, package):
    cluster.up(3 + len(WORKERS))
    play(cluster, "site.yml", package=package)
    assert {name for name, node in nodes(cluster).items() if node["role"] == "worker"} == set(
        WORKERS
    )
    assert play(cluster, "site.yml", package=package).changed == 0
    assert play(cluster, "site.yml", "--check", package=package).changed == 0
    job = {"name": "there", "script": "echo $CRONCORD_NODE\n", "target": {"nodes": [WORKERS[0]]}}
    assert cluster.call(cluster.hosts[0], "POST", "/api/v1/jobs", job).status == 201
    run = cluster.call(cluster.hosts[0], "POST", "/api/v1/jobs/there/run", {}).json()["id"]
    assert cluster.wait_run(cluster.hosts[0], run)["state"] == "succeeded"
    admin = "ls /etc/croncord/bootstrap-token /var/lib/croncord/admin.token 2>/dev/null || true"
    assert cluster.ssh(cluster.hosts[3], admin) == ""
    assert {nodes(cluster)[name]["credential"] for name in WORKERS} == {"key"}
    files = cluster.ssh(cluster.hosts[3], "ls /etc/croncord").split()
    assert not {"secret", "cert.pem", "key.pem"}.intersection(files)


def test_an_upgrade_stops_at_the_first_worker_that_does_not_come_back(cluster, play, next_package):
    broken, later = cluster.hosts[3:]
    before = versions(cluster)
    cluster.ssh(broken, "touch /var/lib/croncord/restoring")
    recap = play(cluster, "upgrade.yml", package=next_package, fails=True)
    assert "a restore was interrupted" in recap.output
    after = versions(cluster)
    assert {name for name in after if after[name] == before[name]} == {later.name}
    wait_for(lambda: nodes(cluster)[later.name]["state"] == "up", 30, "the other worker")

    cluster.ssh(broken, "rm /var/lib/croncord/restoring")
    play(cluster, "upgrade.yml", package=next_package)
    assert len(set(versions(cluster).values())) == 1
    wait_for(lambda: {n["state"] for n in nodes(cluster).values()} == {"up"}, 30, "all nodes")


def test_a_worker_becomes_a_member_and_a_worker_again(cluster, play, next_package, tmp_path):
    changing, inventory = cluster.hosts[4], tmp_path / "role.ini"
    for role, is_worker in (("voter", False), ("worker", True)):
        inventory.write_text(f"[croncord]\n{changing.name} croncord_role={role}\n")
        options = ("--inventory", str(inventory))
        play(cluster, "site.yml", *options, package=next_package)
        assert (nodes(cluster)[changing.name]["role"] == "worker") == is_worker
        assert cluster.is_ready(changing) != is_worker
        assert play(cluster, "site.yml", *options, package=next_package).changed == 0


def test_a_worker_leaves_and_nothing_of_the_package_stays(cluster, play):
    gone = cluster.hosts[4]
    play(cluster, "remove.yml", "--limit", gone.name)
    assert gone.name not in nodes(cluster)
    play(cluster, "remove.yml", croncord_remove_data=True)
    for host in cluster.hosts[:4]:
        left = "find / -xdev -name '*croncord*' -not -path '/proc/*' -not -path '/var/log/*'"
        assert cluster.ssh(host, left) == ""
