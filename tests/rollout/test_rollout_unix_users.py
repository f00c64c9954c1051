"""An operator's job gets none of the node's files, sockets and processes, on new and upgraded hosts.

Each test has a host of its own.
"""

import os
import subprocess

import pytest

from tests.rollout.operator_node import DATA, INSTALL, WHO, Node
from tests.support.manual import blocks
from tests.testbed import builds

pytestmark = pytest.mark.slow

HOSTS = 4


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
    node("echo '@yearly id -un; pwd' | crontab -u ada -")
    node(f"croncord discover adopt --node {node.name} --yes --accept mail")
    (job,) = (it["name"] for it in node.json("job list"))
    command = f"croncord job run {job} --follow; crontab -u ada -l"
    assert node(command).stdout.startswith("ada\n/home/ada\n#")
    return command


@pytest.mark.parametrize("user", ["root", "croncord"])
def test_an_upgrade_with_a_rollback(node, user):
    old = builds.package_0_7()
    node.install(INSTALL, old)
    node("useradd --create-home ada; usermod --append --groups backup croncord")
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
    node.wait_until_separated()
    assert observe() == before
    node.finish("long", waiting)
    node.check_separation()
