"""A cluster below feature level 7: the playbooks refuse it, and each documented upgrade keeps its data.

The role of release 0.3.0 sets it up, so the hosts also have that role's files, an old unit, and a
worker with the cluster secret.
"""

import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from croncord.domain.feature_level import LEVEL
from tests.support.manual import blocks
from tests.support.releases import releases
from tests.support.system.ssh_hosts import Shell, wait_for
from tests.support.system.ticks import assert_none_ran_twice, start_ticks, wait_for_tick
from tests.testbed import builds

pytestmark = pytest.mark.slow

HOSTS = 1
HOST_STATE = """
find /etc/croncord /etc/systemd /opt -printf '%p %T@\\n'
dpkg-query --show croncord
systemctl show -p InvocationID croncord
"""


class Cluster:
    """Three members and a worker."""

    def __init__(self, lab, directory):
        self.lab = lab
        self.shells = [Shell(lab, host) for host in lab.hosts]
        *self.members, self.worker = self.shells
        self.first = self.members[0]
        self.directory = directory
        self.roles = directory / "roles.json"
        hosts = {self.worker.name: {"croncord_role": "worker"}}
        self.roles.write_text(json.dumps({"croncord": {"hosts": hosts}}))

    def play(self, playbook, package=None, *, fails=False, **given):
        package = package or os.environ["CRONCORD_TEST_PACKAGE"]
        options = ("--inventory", str(self.roles))
        recap = self.lab.play(playbook, *options, croncord_package=str(package), **given)
        assert (recap.failed + recap.unreachable > 0) == fails, recap.output
        return recap

    def level(self):
        return self.first.json("cluster status")["level"]["agreed"]


@pytest.fixture
def cluster(lab, tmp_path):
    lab.down()
    lab.up(4)
    cluster = Cluster(lab, tmp_path)
    for shell in cluster.shells:  # the hosts have no mirror for the recommended packages
        shell("echo 'APT::Install-Recommends false;' >/etc/apt/apt.conf.d/offline")
    (old,) = (it for it in releases() if it.version.startswith("0.3."))
    cluster.play("site.yml", builds.package_0_3(), playbooks=old.source / "deploy/ansible")
    start_ticks(cluster.first)
    cluster.first.put("kept.sh", b"echo whole\n")
    cluster.first(f"croncord job create kept --node {cluster.worker.name} --script kept.sh")
    cluster.first("croncord job run kept --follow")
    wait_for_tick(cluster.shells)
    return cluster


def with_apt(cluster):
    install = blocks("start/install.md", "Install the package")[0]
    install += " --option=Dpkg::Options::=--force-confold"  # or dpkg asks about croncord.toml
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda member: member.install(install), cluster.members))
    for host in cluster.lab.hosts[:3]:
        wait_for(lambda host=host: cluster.lab.is_ready(host), 120, f"{host.name} to be ready")
    cluster.worker.install(install)
    wait_for(lambda: set(cluster.first.node_states().values()) == {"up"}, 120, "the worker")
    wait_for_tick(cluster.shells)
    cluster.play("site.yml")


def by_playbook(cluster):
    before = [shell(HOST_STATE).stdout for shell in cluster.shells]
    for playbook in ("site.yml", "upgrade.yml"):
        recap = cluster.play(playbook, fails=True)
        assert "run `systemctl stop croncord` on all members, and run site.yml" in recap.output
    assert [shell(HOST_STATE).stdout for shell in cluster.shells] == before

    cluster.play("backup.yml", croncord_backup_dir=str(cluster.directory))
    for member in cluster.members:
        member("systemctl stop croncord")
    cluster.play("site.yml")


def through_0_7(cluster):
    cluster.play("upgrade.yml", builds.package_0_7(), croncord_hold_level=False)
    assert cluster.level() == 7
    cluster.play("upgrade.yml")


@pytest.mark.parametrize("upgrade", [with_apt, by_playbook, through_0_7])
def test_an_old_cluster_is_upgraded_with_its_data(cluster, upgrade):
    first = cluster.first
    (run,) = cluster.lab.get(cluster.lab.hosts[0], "/api/v1/runs?job=kept")["items"]
    secret = cluster.worker("cat /etc/croncord/secret").stdout.strip()

    upgrade(cluster)

    assert cluster.level() == LEVEL
    assert set(first.node_states().values()) == {"up"}
    assert first(f"croncord run logs {run['id']}").stdout == "whole\n"
    assert first("croncord job run kept --follow").stdout == "whole\n"
    first("croncord audit verify")
    assert cluster.lab.get(cluster.lab.hosts[1], "/api/v1/me")["role"] == "admin"
    wait_for_tick(cluster.shells)
    assert_none_ran_twice(cluster.shells)
    cluster.worker(f"grep -rsF -e '{secret}' /etc/croncord /var/lib/croncord", status=1)
    assert cluster.play("site.yml").changed == 0
