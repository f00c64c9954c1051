"""The role repairs a cluster from wheels whose hosts change from Python 3.11 to 3.13.

The tests build on each other and run in the order in which they stand here.
"""

import subprocess

import pytest

from tests.support.system.ssh_hosts import Shell
from tests.support.system.ticks import assert_none_ran_twice, start_ticks, wait_for_tick
from tests.testbed import builds

pytestmark = pytest.mark.slow

UPGRADE = """
    mkdir /opt/python; tar -xf python.tar -C /opt/python; rm python.tar
    ln -s /opt/python/lib/python3.13 /usr/lib/; ln -sf /opt/python/bin/python3.13 /usr/bin/python3
"""
RESTART = "systemctl stop croncord; systemctl start --no-block croncord"


@pytest.fixture(scope="module")
def shells(cluster):
    found = [Shell(cluster, host) for host in cluster.hosts]
    start_ticks(found[0])
    wait_for_tick(found)
    archive = subprocess.check_output(["tar", "-cC", builds.python_13(), "bin", "lib"])
    for shell in found:
        shell.put("python.tar", archive)
        shell(UPGRADE)
        assert "No module named 'croncord'" in shell("croncord --help", status=1).stderr
    return found


@pytest.fixture(scope="module")
def play(lab, wheel):
    def run(playbook, *options, wheels=builds.wheelhouse_13, fails=False, **variables):
        source = {"croncord_wheel": str(wheel), "croncord_wheelhouse": str(wheels())}
        recap = lab.play(playbook, *options, **source, **variables)
        assert (recap.failed + recap.unreachable > 0) == fails, recap.output
        return recap

    return run


def pythons(shells):
    show = "readlink /proc/$(systemctl show croncord --value -p MainPID)/exe"
    return [shell(show).stdout.strip().rpartition("python")[2] for shell in shells]


def test_wheels_for_the_old_python_leave_the_running_nodes_intact(lab, shells, play):
    recap = play("site.yml", wheels=builds.wheelhouse, fails=True)
    assert "WHEELHOUSE_PYTHON=3.13" in recap.output
    shells[0]("test -d /opt/croncord/current/lib/python3.11/site-packages/croncord")
    assert all(map(lab.is_ready, lab.hosts))


def test_a_rollback_to_a_release_that_no_longer_runs_is_refused(shells, play):
    release = shells[0]("basename $(readlink /opt/croncord/current)").stdout.strip()
    assert "no longer runs" in play("site.yml", croncord_release=release, fails=True).output


def test_site_repairs_restarted_and_running_members(shells, play):
    shells[0](RESTART)
    play("site.yml")
    assert pythons(shells) == ["3.13"] * 3
    wait_for_tick(shells)
    again = play("site.yml")
    assert again.changed == 0, again.output


def test_upgrade_repairs_a_cluster_whose_members_are_all_down(shells, play):
    for shell in shells:  # as if the system had removed the environment's Python
        shell(f"ln -sf /usr/bin/python3.12 /opt/croncord/current/bin/python3; {RESTART}")
    play("upgrade.yml")
    assert set(shells[1].node_states().values()) == {"up"}
    wait_for_tick(shells)
    assert_none_ran_twice(shells)


def test_the_python_of_the_inventory_is_used_and_stays(shells, play):
    limit, python = ("--limit", "node2"), {"croncord_python": "python3.11"}
    play("site.yml", *limit, wheels=builds.wheelhouse, **python)
    assert pythons(shells) == ["3.13", "3.11", "3.13"]
    assert play("site.yml", *limit, **python).changed == 0
    assert play("site.yml", *limit).changed == 0
