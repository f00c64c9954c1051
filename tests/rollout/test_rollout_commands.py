"""Installation and restore on bare hosts, with the commands that the manual shows.

The tests build on each other and run in the order in which they stand here.
"""

import re

import pytest

from tests.support.manual import blocks
from tests.support.system.ssh_hosts import Shell, wait_for

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def shells(lab):
    lab.up(7)
    return [Shell(lab, host) for host in lab.hosts]


def run_on_worker(member):
    assert "7 characters on node4" in member("croncord job run report --follow").stdout


def test_three_members_and_a_worker_take_one_command_each(shells):
    first, second, third, worker = shells[:4]
    for shell in shells[:4]:
        shell.install(blocks("start/install.md", "Install the package")[0])
    (init,) = blocks("start/install.md", "Start the first node")
    tokens = blocks("start/add-nodes.md", "Join the hosts")[1]
    for_member, for_worker = tokens.splitlines()
    assert f"https://{first.address}:8470/setup?token=" in first.twice(init).stdout
    worker.twice(first(for_worker).stdout.strip() + " --label rack=a")
    second.twice(first(for_member).stdout)
    third.twice(second(for_member).stdout)

    nodes = first.json("node list")
    assert sorted(node["role"] for node in nodes) == ["follower", "follower", "leader", "worker"]
    assert {node["http"][:6] for node in nodes if node["role"] != "worker"} == {"https:"}
    first("printf hunter2 | croncord secret set PASSWORD")
    first.put("report.sh", b'echo "${#PASSWORD} characters on $CRONCORD_NODE"\n')
    first("croncord job create report --script report.sh --secret PASSWORD --label rack=a")
    run_on_worker(third)


def test_a_backup_is_restored_on_bare_hosts_with_new_addresses(shells):
    old, worker, new = shells[:3], shells[3], shells[4:]
    old[1](blocks("start/back-up.md", "Create a backup")[0])
    old[1](blocks("start/back-up.md", "Back up the cluster secret separately")[0])
    old_run = old[1].json("run list")[0]["id"]
    files = {name: old[1].get(name) for name in ("croncord.backup", "cluster.secret")}
    ca = old[1].get("/var/lib/croncord/cluster-ca.pem")

    install, check, restore = blocks("start/back-up.md", "Restore on a new host")
    first = new[0]
    first.install(install)
    for name, content in files.items():
        first.put(name, content)
    first(check)
    for shell in old:
        shell("systemctl stop croncord")
    restore, init = restore.splitlines()
    printed = first(restore).stderr
    first.twice(init)
    *members, of_worker = re.findall(r"^  (croncord cluster join-token .*)$", printed, re.MULTILINE)
    for shell, command in zip(new[1:], members, strict=True):
        shell.install(install)
        shell.twice(first(command).stdout)
    worker.twice(first(of_worker).stdout)

    first(blocks("start/back-up.md", "Check the result")[0])
    assert first.node_states() == dict.fromkeys(("node1", "node2", "node3", "node4"), "up")
    assert "7 characters on node4" in new[2](f"croncord run logs {old_run}").stdout
    run_on_worker(new[1])
    worker.put("old-ca.pem", ca)
    worker(f"curl --fail --cacert old-ca.pem https://{new[2].address}:8470/readyz")


def test_a_host_that_ran_alone_joins_only_when_its_jobs_may_be_given_up(shells):
    alone, member = shells[0], shells[4]
    alone("apt-get purge --yes croncord")
    alone.install(blocks("start/install.md", "Install the package")[0])
    alone(blocks("reference/installation.md", "A single node on loopback")[0])
    alone("echo true | croncord job create mine --script -")
    join = member("croncord cluster join-token --role observer --name alone").stdout.strip()
    assert "it has jobs" in alone(join, status=6).stderr
    assert [job["name"] for job in alone.json("job list")] == ["mine"]
    alone("croncord job delete mine")
    assert "Moved the previous data" in alone.twice(join).stderr
    wait_for(lambda: member.node_states().get("alone") == "up", 30, "the new observer")
