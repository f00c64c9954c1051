"""Imported timers, compared with what the host's systemd does with the same units."""

import json
import os
import shlex
import subprocess
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest

from tests.support.system.ssh_hosts import Lab, wait_for

pytestmark = pytest.mark.slow

SAMPLES = Path(__file__).parents[1] / "data" / "import" / "systemd"
RECORDED = json.loads((SAMPLES / "calls.json").read_text())
UNITS = "/etc/systemd/system"
DEBIAN = ("apt-daily", "apt-daily-upgrade", "dpkg-db-backup", "e2scrub_all", "fstrim")
WITHOUT = "--without sandboxing,conditions,LoadCredential"


@pytest.fixture(scope="module")
def ssh(tmp_path_factory):
    """Run a command on a host that has a node and the sample units."""
    program = os.environ.get("CRONCORD_TEST_HOSTS")
    if not program:
        pytest.skip("run these tests with tests/hosts/run.sh")
    lab = Lab(program, tmp_path_factory.mktemp("lab"))
    lab.down()
    lab.up(1)
    ssh = partial(lab.ssh, lab.hosts[0])
    wheel = Path(os.environ["CRONCORD_TEST_WHEEL"])
    for folder, name, target in (
        (os.environ["CRONCORD_TEST_WHEELHOUSE"], ".", "/opt/wheels"),
        (wheel.parent, wheel.name, "/opt/wheels"),
        (SAMPLES, ".", "/opt/probe"),
    ):
        archive = subprocess.check_output(["tar", "-cC", folder, name])
        unpack = f"mkdir -p {target} && tar -xC {target}"
        subprocess.run([program, "ssh", lab.hosts[0].name, unpack], input=archive, check=True)
    ssh(f"""set -e
        python3 -m venv /opt/croncord
        /opt/croncord/bin/pip install -q --no-index -f /opt/wheels /opt/wheels/{wheel.name}
        ln -s /opt/croncord/bin/croncord /usr/local/bin
        systemd-run --unit croncord croncord serve --name node1
        cp -r /opt/probe/*.service* {UNITS}
        mkdir {UNITS}/timer.d
        printf '[Unit]\\nConditionVirtualization=\\n[Timer]\\nRandomizedDelaySec=0\\n' >{UNITS}/timer.d/exact.conf
        systemctl daemon-reload""")
    wait_for(lambda: ssh("croncord job list --json || true").startswith("["), 120, "the node")
    yield ssh
    if not os.environ.get("CRONCORD_TEST_KEEP_HOSTS"):
        lab.down()


def imported(ssh, arguments):
    return {it["old"]: it for it in json.loads(ssh(f"croncord import systemd {arguments} --json"))}


@pytest.mark.parametrize("zone", ["UTC", "America/New_York", "Australia/Lord_Howe"])
def test_debian_timers_have_the_next_times_of_systemd(ssh, zone):
    timers = [f"{name}.timer" for name in DEBIAN]
    ssh(f"systemctl stop {' '.join(timers)} && timedatectl set-timezone {zone}")
    ssh(f"rm -f /var/lib/systemd/timers/* && systemctl enable --now {' '.join(timers)}")
    jobs = imported(ssh, f"--all --paused {WITHOUT}")
    listed = {it["unit"]: it["next"] for it in json.loads(ssh("systemctl list-timers -o json"))}
    for timer in timers:
        assert datetime.fromisoformat(jobs[timer]["new_runs"][0]).timestamp() == listed[timer] / 1e6


def test_the_printed_commands_switch_over_from_timers_to_jobs(ssh):
    ssh(f"systemctl enable --now {' '.join(f'{name}.timer' for name in DEBIAN)}")
    jobs = imported(ssh, f"--all --paused {WITHOUT}")
    stop = {timer: job["stop_command"] for timer, job in jobs.items() if job["stop_command"]}
    ssh(" && ".join(stop.values()))
    ssh("systemctl restart timers.target")
    assert ssh("systemctl list-units --type=timer --state=active --no-legend") == ""
    jobs = imported(ssh, f"--all {WITHOUT}")
    assert {timer for timer, job in jobs.items() if not job["paused"]} == set(stop)
    ssh("rm -f /var/backups/dpkg.status.0 && croncord job run dpkg-db-backup --wait")
    ssh("test -s /var/backups/dpkg.status.0 && croncord job run systemd-tmpfiles-clean --wait")


@pytest.mark.parametrize("name", RECORDED)
def test_a_job_starts_the_same_processes_as_its_service(ssh, name):
    def calls_of(command):
        ssh("install -m 666 /dev/null /opt/probe/calls")
        succeeded = ssh(f"{command} >&2; echo $?") == "0\n"
        return succeeded, [json.loads(it) for it in ssh("cat /opt/probe/calls").splitlines()]

    unit = shlex.quote(name)
    ssh(f"printf '[Timer]\\nOnCalendar=yearly\\n' >{UNITS}/{unit}.timer")
    imported(ssh, unit)
    succeeded, calls = calls_of(f"systemctl start {unit}.service")
    assert calls_of(f"croncord job run {unit} --wait") == (succeeded, calls)
    assert RECORDED[name] == {"argv": [it["argv"] for it in calls], "env": calls[-1]["env"]}
