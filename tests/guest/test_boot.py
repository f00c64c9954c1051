"""The package as installed, through a boot and a reboot. Each test also runs alone."""

from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

BOOT_ID = "/proc/sys/kernel/random/boot_id"


@pytest.fixture(scope="module")
def first_run(guest):
    """A finished run of a job that prints its user and the boot ID."""
    guest(f"croncord job create report --command 'id -un; cat {BOOT_ID}'")
    return guest.json("job run report --wait")


def expected_log(guest):
    return "croncord\n" + guest(f"cat {BOOT_ID}").stdout


def test_guest_has_its_own_kernel_with_cgroup_v2(guest, debian):
    assert guest(". /etc/os-release; echo $VERSION_ID").stdout == f"{debian}\n"
    assert guest(f"cat {BOOT_ID}").stdout != Path(BOOT_ID).read_text()
    assert guest("stat --file-system --format %T /sys/fs/cgroup").stdout == "cgroup2fs\n"
    controllers = guest("cat /sys/fs/cgroup/cgroup.controllers").stdout.split()
    assert {"cpu", "memory", "pids"} <= set(controllers)


def test_service_starts_at_boot_as_root(guest):
    pid = int(guest("systemctl show croncord --value --property MainPID").stdout)
    assert guest(f"ps -o user= -p {pid}").stdout.strip() == "root"
    assert guest(f"cat /proc/{pid}/cgroup").stdout.startswith("0::/system.slice/croncord.service")


def test_job_runs_as_the_service_user(guest, first_run):
    assert first_run["state"] == "succeeded"
    assert guest(f"croncord run logs {first_run['id']}").stdout == expected_log(guest)


def test_job_and_its_history_survive_a_reboot(guest, first_run):
    before = expected_log(guest)

    guest.reboot()

    runs = guest.json("run list --job report")
    assert [(it["id"], it["state"]) for it in runs] == [(first_run["id"], "succeeded")]
    assert guest(f"croncord run logs {first_run['id']}").stdout == before
    assert guest("croncord job run report --follow").stdout == expected_log(guest) != before
