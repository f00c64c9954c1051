"""An operator's job gets none of the node's files, sockets and processes, on new and upgraded hosts.

Each test has a host of its own.
"""

import os
import shlex
import subprocess
from pathlib import Path

import pytest

from croncord.domain.feature_level import LEVEL
from tests.support.manual import blocks
from tests.support.system import reach_probe
from tests.support.system.ssh_hosts import ENDED, Shell, wait_for
from tests.testbed import builds

pytestmark = pytest.mark.slow

HOSTS = 4
DATA = "/var/lib/croncord"
CONFIG = "/etc/croncord/croncord.toml"
INSTALL = blocks("start/install.md", "Install the package")[0]
WAIT = "echo before; until [ -e /tmp/finish-$CRONCORD_JOB ]; do sleep 0.2; done; echo after"
WHO = "id -un; id -Gn; pwd; echo $HOME; cat report .pgpass; touch report"


class Node(Shell):
    def wait_until_ready(self):
        status = "croncord cluster status >/dev/null && echo ready || true"
        wait_for(lambda: self(status).stdout, 120, "the node")

    def change_package(self, package=None):
        self.install(f"{INSTALL} --yes --allow-downgrades", package)
        self.wait_until_ready()

    def add_operator(self):
        token = self.json("token create operator --role operator")["token"]
        self.operator = f"CRONCORD_TOKEN={token} croncord"

    def create(self, name, command):
        self(f"{self.operator} job create {name} --command {shlex.quote(command)}")

    def run(self, name):
        return self(f"{self.operator} job run {name} --follow").stdout.splitlines()

    def start_waiting(self, name):
        self.create(name, WAIT)
        run = self.json(f"job run {name}")["id"]
        logs = f"croncord run logs {run} || true"
        wait_for(lambda: "before" in self(logs).stdout, 60, "the script")
        return run

    def finish(self, name, run):
        self(f"install -m 644 /dev/null /tmp/finish-{name}")
        wait_for(lambda: self.json(f"run show {run}")["state"] in ENDED, 60, "the end of the run")
        ended = self.json(f"run show {run}")
        assert (ended["state"], ended["attempt"]) == ("succeeded", 1), ended
        assert self(f"croncord run logs {run}").stdout == "before\nafter\n"

    def daemon_user(self):
        return self("ps -o user= $(systemctl show --value -p MainPID croncord)").stdout.strip()

    def check_separation(self, *, has_unit=True):
        waiting = self.start_waiting("neighbor")
        self.put("probe", Path(reach_probe.__file__).read_bytes())
        self(f"python3 probe list {DATA} {CONFIG}")
        of_root = self("python3 probe").stdout
        kinds = [f"read {DATA}/admin.token", f"write {DATA}/raft/", "connect ", "signal ", "/mem"]
        kinds += ["/cgroup.procs"] if has_unit else []
        assert [it for it in kinds if it not in of_root] == []

        self(f"{self.operator} job create probe --script probe")
        assert self.run("probe") == ["done"]
        self.finish("neighbor", waiting)


@pytest.fixture(scope="module")
def unused_hosts(lab):
    return iter(lab.hosts)


@pytest.fixture
def node(lab, unused_hosts):
    found = Node(lab, next(unused_hosts))
    yield found
    if not os.environ.get("CRONCORD_TEST_KEEP_HOSTS"):
        lab.run("kill", found.name)


def check_new_node(node, *, has_unit):
    node.add_operator()
    node.create("who", "id -un; pwd; touch ~/file")
    assert node.run("who") == ["croncord", "/var/lib/croncord-jobs"]
    node.check_separation(has_unit=has_unit)


def test_the_package(node):
    node.install(INSTALL)
    node(blocks("start/install.md", "Start the first node")[0])
    check_new_node(node, has_unit=True)
    assert "kept /var/lib/croncord-jobs" in node("apt-get purge --yes croncord").stdout
    node(f"test -e /var/lib/croncord-jobs/file; test ! -e {DATA}")


def test_the_installation_of_the_readme(node):
    wheels = subprocess.check_output(["tar", "-cC", builds.wheelhouse(), "."])
    node.put("wheels.tar", wheels)
    *install, serve = blocks("../README.md", "Install")[0].splitlines()
    offline = "--no-index --find-links . croncord"
    node("\n".join(["tar xf wheels.tar", *install]).replace("-c constraints.txt .", offline))
    node(f"setsid {serve} >serve.log 2>&1 </dev/null &")
    node.wait_until_ready()
    check_new_node(node, has_unit=False)


def adopt_line(node):
    node.add_packages("cron")
    node("useradd --create-home ada; echo '@yearly id -un; pwd' | crontab -u ada -")
    node(f"croncord discover adopt --node {node.name} --yes --accept mail")
    (job,) = (it["name"] for it in node.json("job list"))
    command = f"croncord job run {job} --follow; crontab -u ada -l"
    assert node(command).stdout.startswith("ada\n/home/ada\n#")
    return command


@pytest.mark.parametrize("user", ["root", "croncord"])
def test_an_upgrade_with_a_rollback(node, user):
    old = builds.package_0_7()
    node.install(INSTALL, old)
    node("usermod --append --groups backup croncord")
    node(f"croncord cluster init --run-as {user}")
    node.add_operator()
    show_adopted = adopt_line(node) if user == "root" else "true"  # only root can adopt
    node.create("write", "echo 1 >report; echo password >.pgpass")
    node.run("write")
    node.create("who", WHO)
    waiting = node.start_waiting("long")

    def observe():
        return node.run("who"), node(show_adopted).stdout

    before = observe()
    assert before[0][0] == user
    node("croncord cluster hold-level")
    for package in (None, old, None):
        node.change_package(package)
        assert node.daemon_user() == user
        assert observe() == before

    node("croncord cluster release-level")
    owner = f"stat -c %U {DATA}/node.json"
    wait_for(lambda: node(owner).stdout == "root\n", 60, "the node to take its files")
    node.wait_until_ready()
    wait_for(lambda: node.json("cluster status")["level"]["agreed"] == LEVEL, 60, "the new level")
    assert node.daemon_user() == "root"
    assert observe() == before
    node.finish("long", waiting)
    node.check_separation()
