"""A packaged node with adopted entries starts no check while it is idle, and notices each change.

The tests run in this order.
"""

import pytest

from tests.rollout.timer_node import Node, shell
from tests.support.system import recorded_entries as recorded
from tests.support.system.ssh_hosts import wait_for

pytestmark = pytest.mark.slow

HOSTS = 1
NOTICE_SECONDS = 120
CHECKS = "/var/lib/checks"
LOG_CHECKS = f"""
import sys
if "croncord.features.discovery.host" in sys.orig_argv:
    with open({CHECKS!r}, "a") as file:
        file.write("started\\n")
"""
IDLE_SECONDS = 70
EDITOR = b"""#!/bin/sh
text=$(sed s/in-spool/edited/ "$1")
echo "$text" >"$1"
touch -d '2 seconds' "$1"  # crontab compares whole seconds
"""


@pytest.fixture(scope="module")
def node(lab):
    host = Node(lab, lab.hosts[0])
    recorded.prepare(host)
    host.set_up()
    host.put("/etc/python3.11/sitecustomize.py", LOG_CHECKS.encode())
    host(f"install -m 666 /dev/null {CHECKS}")
    host("echo '0 0 29 2 * echo in-spool' | crontab -u daemon -")
    host("echo '0 0 29 2 * root echo in-place' >/etc/cron.d/app")
    host.add("sync", shell("echo by-timer"))
    host("systemctl daemon-reload; systemctl enable --now sync.timer")
    items = host.json("discover list --refresh")["items"]
    ids = [it["id"] for it in items if "echo" in it["command"]]
    host(f"croncord discover adopt --yes {' '.join(ids)}")
    items = host.json("discover list --refresh")["items"]
    host.jobs = {it["file"].rpartition("/")[2]: it["job"] for it in items if it["job"]}
    assert host.jobs.keys() == {"daemon", "app", "sync.timer"}
    return host


def is_idle(node):
    """Whether a whole interval passes without a check, although there were checks before."""
    age = node(f"test -s {CHECKS}; echo $(($(date +%s) - $(stat -c %Y {CHECKS})))").stdout
    return int(age) > IDLE_SECONDS


def change_when_idle(node, command, file, *, has_problem=True):
    wait_for(lambda: is_idle(node), 5 * 60, "an idle host")
    job = node.jobs[file]
    assert bool(node.problem_of(job)) != has_problem
    node(command)
    wait_for(lambda: bool(node.problem_of(job)) == has_problem, NOTICE_SECONDS, command)


def test_saved_user_crontab_is_noticed(node):
    node.put("/usr/local/bin/editor", EDITOR)
    node("chmod 755 /usr/local/bin/editor")
    edit = "EDITOR=/usr/local/bin/editor crontab -u daemon -e; crontab -u daemon -l | grep edited"
    change_when_idle(node, edit, "daemon")


def test_edit_in_place_is_noticed(node):
    change_when_idle(node, "echo '0 0 29 2 * root echo in-place' >>/etc/cron.d/app", "app")


def test_stop_and_start_of_cron_are_noticed(node):
    change_when_idle(node, "systemctl stop cron", "app", has_problem=False)
    change_when_idle(node, "systemctl start cron", "app")


def test_timer_is_noticed_with_and_without_a_changed_file(node):
    change_when_idle(node, "systemctl start sync.timer", "sync.timer")
    change_when_idle(node, "systemctl stop sync.timer", "sync.timer", has_problem=False)
    change_when_idle(node, "systemctl enable --now sync.timer", "sync.timer")
