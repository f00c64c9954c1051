"""Clusters of the latest release, made in each way, are upgraded and gain a worker.

The control node runs the commands of the manual.
"""

import io
import json
import os
import re
import tarfile
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.manual import blocks
from tests.support.releases import releases
from tests.support.system.ssh_hosts import Shell
from tests.support.system.ticks import assert_each_ran_once, start_ticks, wait_for_tick
from tests.testbed import builds

pytestmark = pytest.mark.slow

HOSTS = 1
LATEST = releases()[-1]
USERS = {"pip": "root", "package": "croncord", "role": "root"}
OWN_SETTINGS = "# the disk is small\noutput_bytes = 900000000\n"


class ControlNode:
    """A directory with an inventory, a package and the installed collection."""

    def __init__(self, lab, directory):
        self.lab, self.directory = lab, directory
        self.package = Path(os.environ["CRONCORD_TEST_PACKAGE"])
        (directory / self.package.name).symlink_to(self.package)
        (directory / "deploy").symlink_to(ROOT / "deploy")
        lab.run("exec", *self.command(blocks("operate/ansible.md", "Deploy with Ansible")[0]))

    def command(self, text):
        programs = Path(os.environ["CRONCORD_TEST_ANSIBLE"]).parent
        variables = [f"PATH={programs}:{os.environ['PATH']}", f"ANSIBLE_HOME={self.directory}"]
        script = text.replace("croncord_….deb", self.package.name)
        start = ["env", "-C", str(self.directory), *variables, "ANSIBLE_PIPELINING=1"]
        return [*start, "bash", "-ec", script]

    def list_hosts(self, members, workers=()):
        connection = dict(re.findall(r"(?m)^(ansible_\w+)=(.*)$", self.lab.inventory.read_text()))
        hosts = {it.name: {"ansible_host": it.address} for it in (*members, *workers)}
        for worker in workers:
            hosts[worker.name] |= {"croncord_role": "worker", "croncord_labels": {"rack": "a"}}
        inventory = {"croncord": {"hosts": hosts, "vars": connection}}
        (self.directory / "my-hosts.yml").write_text(json.dumps(inventory))

    def play(self, text, *, fails=False):
        recap = self.lab.recap_of(self.command(text))
        assert (recap.failed + recap.unreachable > 0) == fails, recap.output
        return recap


def set_up_by_hand(members):
    first, *others = members
    first("croncord cluster init --label site=north")
    for shell in others:
        shell(first("croncord cluster join-token").stdout)
    first.put("own", OWN_SETTINGS.encode())
    first("cat own >>/etc/croncord/croncord.toml; systemctl restart croncord")


def by_pip(control, members):
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as wheels:
        wheels.add(builds.latest_wheelhouse(), "wheelhouse")
    for shell in members:
        shell.put("wheels.tar", archive.getvalue())
        shell("""
            tar xf wheels.tar; python3 -m venv /opt/croncord
            /opt/croncord/bin/pip install --no-index --find-links wheelhouse croncord
            ln -s /opt/croncord/bin/croncord /usr/local/bin/
        """)
    set_up_by_hand(members)


def by_package(control, members):
    command = f"{blocks('start/install.md', 'Install the package')[0]} --no-install-recommends"
    for shell in members:
        shell.install(command, builds.latest_package())
    set_up_by_hand(members)


def by_role(control, members):
    old = LATEST.source / "deploy/ansible"
    package = builds.latest_package()
    for shell in members:  # the hosts have no mirror for the git that this package recommends
        shell("echo 'APT::Install-Recommends false;' >/etc/apt/apt.conf.d/offline")
    control.play(f"ansible-playbook -i my-hosts.yml {old}/site.yml -e croncord_package={package}")


def credentials(shell):
    """Return what a member has to keep: the secret, the CA, its certificate and its jobs' user."""
    return shell("""
        cd /var/lib/croncord; cat cluster.secret || cat /etc/croncord/secret
        cat ca.pem; cat tls/node.pem || cat /etc/croncord/cert.pem
        croncord job run who --node $(hostname) --follow
    """).stdout


@pytest.mark.parametrize("method", USERS)
def test_a_cluster_is_upgraded_and_gains_a_worker_without_losing_a_run(lab, method, tmp_path):
    lab.down()
    lab.up(4)
    *members, worker = shells = [Shell(lab, host) for host in lab.hosts]
    control = ControlNode(lab, tmp_path)
    control.list_hosts(members)
    {"pip": by_pip, "package": by_package, "role": by_role}[method](control, members)
    start_ticks(members[1])
    wait_for_tick(shells)
    members[0]("croncord job create who --command 'id -un'")
    before = list(map(credentials, members))
    assert {it.split()[-1] for it in before} == {USERS[method]}
    assert all(LATEST.name in node["version"] for node in members[1].json("node list"))

    control.play(blocks("operate/ansible.md", "Take over an existing cluster")[0])
    control.list_hosts(members, [worker])
    site = blocks("operate/ansible.md", "Add and remove hosts")[0]
    control.play(site)
    again = control.play(site)

    assert again.changed == 0, again.output
    assert list(map(credentials, members)) == before
    nodes = {node["name"]: node for node in members[0].json("node list")}
    version = control.package.name.split("_")[1].partition("+deb")[0].replace("~", ".")
    assert {(it["state"], it["version"]) for it in nodes.values()} == {("up", version)}
    assert (nodes[worker.name]["role"], nodes[worker.name]["labels"]) == ("worker", {"rack": "a"})
    if method != "role":
        assert nodes[members[0].name]["labels"] == {"site": "north"}
        assert OWN_SETTINGS in members[0]("cat /etc/croncord/croncord.toml").stdout
    members[0]("croncord job create there --command 'echo $DB | wc -c' --secret DB --label rack=a")
    assert members[0]("croncord job run there --follow").stdout == "24\n"
    ca = tmp_path / "croncord-tls/ca.pem"
    lab.run("exec", "curl", "--fail", "--cacert", str(ca), f"{lab.url(lab.hosts[2])}/readyz")
    assert_each_ran_once(shells)


def test_a_single_member_keeps_its_feature_level_during_a_held_upgrade(lab, tmp_path):
    lab.down()
    lab.up(1)
    member, control = Shell(lab, lab.hosts[0]), ControlNode(lab, tmp_path)
    by_package(control, [member])
    control.list_hosts([member])
    upgrade = blocks("operate/ansible.md", "Upgrade")[0]
    control.play(f"{upgrade} -e croncord_hold_level=true")
    level = member.json("cluster status")["level"]
    assert level["newest"] > level["agreed"] == LATEST.level


def test_hosts_of_two_clusters_are_refused_before_any_change(lab, tmp_path):
    lab.down()
    lab.up(2)
    shells = [Shell(lab, host) for host in lab.hosts]
    for shell in shells:
        shell.install(blocks("start/install.md", "Install the package")[0])
        shell("croncord cluster init")
    control = ControlNode(lab, tmp_path)
    control.list_hosts(shells)
    state = (
        "find /etc/croncord /etc/systemd /opt -printf '%p %T@\\n'; cat /var/lib/*/cluster.secret"
    )
    before = [shell(state).stdout for shell in shells]
    recap = control.play(blocks("operate/ansible.md", "First deployment")[1], fails=True)
    assert "belong to different clusters" in recap.output
    assert [shell(state).stdout for shell in shells] == before
