"""Adopting root's lines on hosts that the role installed, and removing one of the hosts.

The tests build on each other and run in the order in which they stand here.
"""

import json
import os
import re

import pytest

from tests.support.system.ssh_hosts import Shell, wait_for

pytestmark = pytest.mark.slow

HOSTS = 2
CRONTAB = b"""MAILTO=""
* * * * * root grep CapBnd /proc/self/status >/tmp/capabilities
0 4 1 1 * root /sbin/shutdown -r now
0 3 * * * root /bin/true moved
"""


@pytest.fixture(scope="module")
def play(lab, tmp_path_factory):
    inventory = tmp_path_factory.mktemp("inventory") / "roles.json"
    worker = {"croncord_role": "worker", "croncord_run_as": "root"}
    inventory.write_text(json.dumps({"croncord": {"hosts": {"node2": worker}}}))

    def run(**variables):
        package = os.environ["CRONCORD_TEST_PACKAGE"]
        recap = lab.play("site.yml", "-i", str(inventory), croncord_package=package, **variables)
        assert (recap.failed, recap.unreachable) == (0, 0), recap.output
        return recap.output

    return run


@pytest.fixture(scope="module")
def shells(lab):
    member, worker = (Shell(lab, host) for host in lab.hosts)
    worker.add_packages("cron")
    worker.put("/etc/cron.d/app", CRONTAB)
    return member, worker


def job_of(member, word):
    (name,) = (it["job"] for it in member.json("discover list")["items"] if word in it["command"])
    return name


def test_the_playbook_ends_with_the_first_sign_in_until_there_is_a_user(lab, shells, play):
    member, _ = shells
    last_task = play().rpartition("TASK [")[2]
    (command,) = re.findall(r'as root on node1, and open the link that it prints: (.*)"', last_task)
    link = member(command).stdout.strip()
    assert link.startswith(f"https://{member.address}:8470/setup?")
    lab.run("exec", "curl", "--fail", "--cacert", str(lab.ca_file), link)
    member("echo a-long-enough-password | croncord user add ada --role admin")
    assert "setup-link" not in play()


def test_dropped_capabilities_stop_an_adoption_and_the_default_ones_do_not(shells, play):
    member, worker = shells
    adopt = "croncord discover adopt --node node2 --yes"
    play(croncord_dropped_capabilities=["CAP_SYS_BOOT"])
    preview = " ".join(member(adopt, status=6).stdout.split())
    assert "no CAP_SYS_BOOT; if the line needs them, first run the Ansible playbook" in preview
    assert worker.get("/etc/cron.d/app") == CRONTAB

    play()

    member(adopt)
    worker("rm -f /tmp/capabilities")
    member(f"croncord job run {job_of(member, 'CapBnd')} --follow")
    of_cron = worker("grep CapBnd /proc/$(cat /run/crond.pid)/status").stdout
    assert worker("cat /tmp/capabilities").stdout == of_cron


def test_removing_the_package_names_the_jobs_and_the_next_command(shells):
    member, worker = shells
    released = job_of(member, "shutdown")
    member(f"croncord job edit {job_of(member, 'moved')} --node node1")
    wait_for(lambda: worker("find /var/backups/croncord -name retargeted").stdout, 90, "a check")

    output = worker("apt-get remove --yes croncord").stdout

    assert "Released 2 entries." in output
    assert "can run on other nodes: /etc/cron.d/app, line 4" in output
    assert f" {released} " in output
    assert ("WARNING" in output, " sed " in output) == (False, False), output
    wait_for(lambda: "node2" in member("croncord problem list || true").stdout, 180, "a problem")
    (command,) = (it for it in output.splitlines() if "croncord node remove" in it)
    member(command.removeprefix("croncord:"))
    assert list(member.node_states()) == ["node1"]
    assert "is down" not in member("croncord problem list || true").stdout
