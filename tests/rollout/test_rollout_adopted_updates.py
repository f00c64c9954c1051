"""Adopted timers that restart CronCord's own units, as updates do. The tests run in this order."""

import os
from pathlib import Path

import pytest

from tests.rollout.timer_node import Node, shell
from tests.support.system.ssh_hosts import wait_for
from tests.testbed import builds

pytestmark = pytest.mark.slow

HOSTS = 1
AUTOMATIC_UPDATES = """
echo '$nrconf{restart} = "a";' >/etc/needrestart/conf.d/automatic.conf
mkdir /srv/repo; rm -f /etc/apt/sources.list.d/*
echo 'deb [trusted=yes] copy:/srv/repo ./' >/etc/apt/sources.list
# Without minimal steps, needrestart runs once, after all packages are installed.
echo 'APT::Periodic::Unattended-Upgrade "always"; Unattended-Upgrade::MinimalSteps "false";
  Unattended-Upgrade::Origins-Pattern {"o=*";};' >/etc/apt/apt.conf.d/99test
systemctl enable --now apt-daily-upgrade.timer
"""
BUILD_LIBRARY = """
mkdir -p /tmp/library/DEBIAN; cd /tmp/library/DEBIAN
printf 'Package: library\\nVersion: %s\\nArchitecture: all\\nMaintainer: t\\nDescription: t\\n' \
  $version >control
libc=$(realpath /lib/*/libc.so.6)
printf '#!/bin/sh -e\\ncp -p %s /libc.new\\nmv /libc.new %s\\n' $libc $libc >postinst
chmod +x postinst
dpkg-deb -b /tmp/library /srv/repo/library.deb
"""
"""A package that replaces the C library's file, so that every process needs a restart."""
PUBLISH = """
cd /srv/repo
for it in *.deb; do
  dpkg-deb -f $it; echo Filename: ./$it; stat -c 'Size: %s' $it
  echo SHA256: $(sha256sum <$it | cut -c-64); echo
done >Packages
apt-get update
"""


@pytest.fixture(scope="module")
def node(lab):
    host = Node(lab, lab.hosts[0])
    host.add_packages("needrestart", "unattended-upgrades")
    host.set_up(builds.latest_package())
    host(f"{AUTOMATIC_UPDATES}\nversion=1\n{BUILD_LIBRARY}\ndpkg -i /srv/repo/library.deb")
    host.adopt(["apt-daily-upgrade"])
    return host


def update(node, version):
    """Have the adopted timer install what the repository has, with this version of the library."""
    node(f"version={version}\n{BUILD_LIBRARY}\n{PUBLISH}\nrm -rf /var/log/unattended-upgrades/*")
    run = node.run("apt-daily-upgrade")
    assert (run["state"], run["exit_code"]) == ("succeeded", 0), node("systemctl list-jobs").stdout
    node(f"dpkg -s library | grep -x 'Version: {version}'")
    restarts = node("grep -h 'systemctl restart' /var/log/unattended-upgrades/*").stdout
    assert "croncord-guard-" in restarts
    assert not node("systemctl list-units --all --no-legend 'croncord-guard-*'").stdout
    return restarts


def test_the_update_that_installs_this_release_finishes(node):
    package = Path(os.environ["CRONCORD_TEST_PACKAGE"])
    node.put("/srv/repo/croncord.deb", package.read_bytes())
    update(node, 2)
    assert node("dpkg-query -Wf '${Version}' croncord").stdout == package.name.split("_")[1]


def test_an_update_finishes_although_needrestart_restarts_the_node_and_the_guard(node):
    assert "croncord.service" in update(node, 3)


@pytest.mark.parametrize("verb", ["restart", "try-restart", "reload-or-restart", "stop"])
def test_a_service_is_not_blocked_by_any_unit_of_croncord(node, verb):
    command = f'systemctl {verb} "croncord*" %N.timer && systemctl start croncord && echo last'
    node.add(verb, shell(command))
    node(f"systemctl enable --now {verb}.timer")
    node.adopt([verb])
    run = node.run(verb)
    assert (run["state"], node.log(run["id"])) == ("succeeded", "last\n"), run["log"]


def test_a_restarted_guard_still_passes_on_the_runs_sigkill(node):
    node.add("stubborn", shell('trap "" TERM; echo first; sleep 9999', "TimeoutStopSec=infinity"))
    node("systemctl enable --now stubborn.timer")
    node.adopt(["stubborn"])
    run = node.start("stubborn")
    node("timeout 60 systemctl restart 'croncord-guard-*'")
    assert node.state_of("stubborn") == "activating"
    node(f"croncord run kill --wait --grace 0 {run}")
    wait_for(lambda: node.state_of("stubborn") == "failed", 30, "the end of the service")
