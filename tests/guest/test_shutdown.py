"""A reboot during runs, with mounts that come late and go early."""

import pytest

from tests.guest.node import WORK, after, ending

pytestmark = pytest.mark.slow

FIRST_ATTEMPT_HANGS = "[ $CRONCORD_ATTEMPT = 1 ] || exit 0; trap 'exit 0' TERM; sleep 9999 & wait"
MOUNTS = f"""
mkdir -p -m 777 /srv/remote /srv/local /mnt/remote /mnt/my-disk
touch /srv/remote/data {WORK}/server-up
printf '#!/bin/bash\\n{after("server-up")}; mount --bind /srv/remote "$2"\\n' >/sbin/mount.slow
chmod +x /sbin/mount.slow
echo 'server /mnt/remote slow _netdev,x-systemd.mount-timeout=0' >>/etc/fstab
echo '/srv/local /mnt/my-disk none bind,nofail' >>/etc/fstab
echo '@reboot root ls /mnt/remote >{WORK}/cron.new; mv {WORK}/cron.new {WORK}/cron.saw' >/etc/cron.d/boot
"""


def test_boot_jobs_wait_for_a_mount_that_the_node_does_not_wait_for(guest, node):
    guest(f"{MOUNTS}\nrm {WORK}/server-up")
    script = "ls /mnt/remote >job.new; mv job.new job.saw"
    node.create(
        "boot", script, target={"on_boot": True, "every_node": True}, misfire={"window_seconds": 30}
    )

    guest.reboot(wait=False)

    guest("until curl --silent --fail http://127.0.0.1:8470/readyz; do sleep 2; done")
    node.create("manual", "ls /mnt/remote")
    manual = node.call("jobs/manual/run", {})["id"]
    assert "remote-fs.target" in node.doctor()["mounts"]
    assert node.call("runs?job=boot")["items"] == []
    assert node.call(f"runs/{manual}")["state"] == "pending"

    guest(f"touch {WORK}/server-up; {after('job.saw')}; {after('cron.saw')}")

    assert node.read("job.saw") == node.read("cron.saw") == "data\n"
    assert node.result(manual)["excerpt"] == "data"
    assert "mounts" not in node.doctor()


@pytest.fixture
def mounts(guest, node):
    if guest("mountpoint /mnt/my-disk", status=None).returncode:  # the first test was not selected
        guest(MOUNTS)
        guest.reboot()


def test_reboot_during_runs(guest, node, mounts):
    short = {"misfire": {"window_seconds": 1}}
    trapped = node.start("trapped", FIRST_ATTEMPT_HANGS)
    repeated = node.start("repeated", FIRST_ATTEMPT_HANGS, delivery="at_least_once", **short)
    retried = node.start(
        "retried", FIRST_ATTEMPT_HANGS, retries={"count": 1, "delay_seconds": 1}, **short
    )
    last_write = "touch /mnt/remote/last /mnt/my-disk/last"
    writer = node.start("writer", f"trap '{last_write}' TERM; sleep 9999 & wait")
    nearly_done = node.start("nearly-done", "until [ -e /run/nologin ]; do sleep 1; done")

    guest.reboot()

    for run in map(node.result, (trapped, writer)):
        assert ending(run) == ("failed", "node_stopped")
        assert "the host shut down" in run["detail"]
    for run in map(node.result, (repeated, retried)):
        assert (run["state"], run["attempt"]) == ("succeeded", 2)
        assert ending(run["attempts"][0]) == ("failed", "node_stopped")
    assert node.result(nearly_done)["state"] == "succeeded"
    guest("ls /srv/remote/last /srv/local/last")
    assert "shut down" in guest("croncord job why trapped").stdout


def test_reboot_while_the_service_is_stopped(guest, node, mounts):
    node.start(
        "unattended", "trap ': >/mnt/remote/end; : >/mnt/my-disk/end' TERM; sleep 9999 & wait"
    )
    compiled = node.start("compiled", FIRST_ATTEMPT_HANGS)
    python = node.start("python", FIRST_ATTEMPT_HANGS, nice=1, delivery="at_least_once")
    guest("systemctl stop croncord")

    guest.reboot()

    guest("ls /srv/remote/end /srv/local/end")
    assert ending(node.result(compiled)) == ("failed", "node_stopped")
    assert "the host shut down" in node.result(compiled)["detail"]
    assert (node.result(python)["state"], node.result(python)["attempt"]) == ("succeeded", 2)
