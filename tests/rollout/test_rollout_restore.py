"""A restore by the manual on a member that has joined, and whose data directory is a mount point.

The tests build on each other and run in the order in which they stand here.
"""

import re

import pytest

from tests.support.manual import blocks
from tests.support.system.ssh_hosts import Shell, wait_for

pytestmark = pytest.mark.slow

HOSTS = 2
DATA = "/var/lib/croncord"
CHECK, STOP, RESTORE = blocks("start/back-up.md", "Restore on an existing member")
INVOCATION = "systemctl show -p InvocationID croncord"


@pytest.fixture(scope="module")
def members(lab):
    founder, joined = shells = [Shell(lab, host) for host in lab.hosts]
    for shell in shells:
        shell.install(blocks("start/install.md", "Install the package")[0])
        shell(f"mount -t tmpfs -o mode=700,uid=$(id -u croncord) data {DATA}")
        shell(f"chgrp croncord {DATA}")
    founder("croncord cluster init")
    joined(founder("croncord cluster join-token").stdout)
    joined("printf hunter2 | croncord secret set PASSWORD")
    joined("croncord job create report --command 'echo ${#PASSWORD}' --secret PASSWORD")
    joined(blocks("start/back-up.md", "Create a backup")[0])
    joined("croncord job create later --command true")
    return shells


def check_cluster(members, jobs):
    both = {shell.name: "up" for shell in members}
    ready = "croncord cluster status >/dev/null && echo ready || true"
    wait_for(lambda: all(shell(ready).stdout for shell in members), 60, "a leader")
    wait_for(lambda: members[0].node_states() == both, 60, "both members")
    assert {job["name"] for job in members[0].json("job list")} == jobs
    assert members[0]("croncord job run report --follow").stdout.strip() == "7"


def test_a_wrong_secret_leaves_the_cluster_running(members):
    joined = members[1]
    before = joined(INVOCATION).stdout
    joined("umask 077; head -c 32 /dev/urandom | base64 >wrong")
    assert "cannot decrypt 1 secret" in joined(f"{CHECK} --secret-file wrong", status=2).stderr
    assert "in use by another running node" in joined(RESTORE, status=2).stderr
    assert joined(INVOCATION).stdout == before
    check_cluster(members, {"report", "later"})


def test_a_member_that_had_joined_becomes_the_first_member(members):
    founder, joined = members
    ca = joined.get(f"{DATA}/cluster-ca.pem")
    joined(CHECK)
    for shell in members:
        shell(STOP)
    printed = joined(RESTORE).stderr
    (token,) = re.findall(r"^  (croncord cluster join-token .*)$", printed, re.MULTILINE)
    founder(joined(token).stdout)
    check_cluster(members, {"report"})
    assert joined.get(f"{DATA}/cluster-ca.pem") == ca
    assert not joined(f"find {DATA} -maxdepth 1 ! -user root").stdout


def test_the_manual_undoes_the_restore(members):
    (undo,) = blocks("reference/backups.md", "Undo a restore")
    for shell in members:
        shell(undo.replace("replaced-TIME", shell(f"cd {DATA}; echo replaced-*").stdout.strip()))
    for shell in members:
        shell("systemctl start croncord")
    check_cluster(members, {"report", "later"})
