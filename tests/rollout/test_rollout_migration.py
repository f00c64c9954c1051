"""From a bare host with cron to running jobs, with the commands of the manual.

The tests build on each other and run in the order in which they stand here.
"""

import pytest

from tests.support.manual import blocks
from tests.support.system.ssh_hosts import Shell, wait_for

pytestmark = pytest.mark.slow

HOSTS = 1
RECORD = 'echo "$(id -un) $PWD $HOME ${CRONCORD_NODE:-cron}" >/tmp/ran-'
HOMES = {"ada": "/home/ada", "daemon": "/usr/sbin", "root": "/root"}


@pytest.fixture(scope="module")
def host(lab):
    shell = Shell(lab, lab.hosts[0])
    shell.add_packages("cron")
    shell("useradd --create-home ada")
    for user in ("root", "ada"):
        shell(f"echo '* * * * * {RECORD}{user}' | crontab -u {user} -")
    shell(f"echo '* * * * * daemon {RECORD}daemon' >/etc/cron.d/report")
    shell.install(blocks("start/install.md", "Install the package")[0])
    shell(blocks("start/install.md", "Start the first node")[0])
    return shell


def wait_until_run_by(host, scheduler):
    expected = [f"{user} {home} {home} {scheduler}" for user, home in HOMES.items()]
    wait_for(
        lambda: host("cat /tmp/ran-* || true").stdout.splitlines() == expected,
        180,
        f"runs by {scheduler}",
    )


def test_cron_keeps_running_if_the_first_step_is_skipped(host):
    for step in blocks("automate/import.md", "Importing crontabs")[:2]:
        done = host(step, status=1)
        assert "--run-as root" in done.stdout + done.stderr
    host("systemctl is-active cron")
    wait_until_run_by(host, "cron")


def test_migrated_jobs_run_as_their_users_in_their_homes(host):
    host(blocks("automate/import.md", "Running jobs as other users")[0])
    for step in blocks("automate/import.md", "Importing crontabs")[:3]:
        host(step)
    host("systemctl is-active cron", status=3)
    wait_until_run_by(host, host.name)
    for job in host.json("job list"):
        host(f"croncord job run {job['name']} --follow")
    host("croncord doctor")
