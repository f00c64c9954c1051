"""The wait for mounts and the choice of a shutdown. tests/guest has the real systemd."""

import asyncio
from datetime import UTC, datetime
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from croncord.daemon.container import shutdown
from croncord.node.host import systemd
from croncord.node.host.vitals import VitalsProbe
from croncord.node.process.cgroup_root import NO_GROUPS
from croncord.node.process.job_users import JobUsers
from croncord.protocol.capability_faults import fault_checks
from tests.support.manual_clock import ManualClock


@pytest.fixture
def jobs(monkeypatch, tmp_path):
    """systemd's queued jobs, by unit."""
    queued = {}

    def systemctl(*arguments):
        return "".join(f"7 {it} {queued[it]} waiting\n" for it in arguments if it in queued)

    monkeypatch.setattr(systemd, "RUNTIME_UNITS", tmp_path)
    monkeypatch.setattr(systemd, "run_systemctl", systemctl)
    return queued


async def test_node_takes_no_runs_until_the_mounts_are_there(jobs, tmp_path):
    jobs |= {"remote-fs.target": "start", "autofs.service": "stop", "other.service": "start"}
    clock, mounts = ManualClock(datetime(2026, 3, 1, tzinfo=UTC)), systemd.MountWait()
    probe = VitalsProbe(
        users=JobUsers(),
        name="n1",
        version="1",
        directory=tmp_path,
        clock=clock,
        groups=NO_GROUPS,
        mount_wait=lambda: mounts.reason,
    )
    reason = "waiting for the host's mounts and users (remote-fs.target)"
    assert probe.pressure == probe.measure(0, 0).pressure == reason
    assert [it.check for it in fault_checks(probe.measure(0, 0).faults)] == ["mounts"]

    waiting = asyncio.create_task(mounts.wait(clock))
    await asyncio.sleep(0)
    del jobs["remote-fs.target"]
    await clock.advance(1)
    await waiting

    assert probe.measure(0, 0).faults == {}
    assert probe.pressure != reason


@pytest.mark.parametrize(
    ("job", "for_host", "for_any_stop", "expected"),
    [
        ({"shutdown.target": "start"}, None, None, 30),
        ({"shutdown.target": "start"}, None, 7, 7),
        ({"shutdown.target": "start"}, 0, 7, 0),
        ({"croncord.service": "restart"}, 300, None, None),
        ({"croncord.service": "restart"}, 300, 7, 7),
    ],
)
async def test_wait_for_runs(jobs, monkeypatch, job, for_host, for_any_stop, expected):
    jobs |= job
    monkeypatch.setattr(shutdown, "is_main_process_of_container", lambda: False)
    settings = SimpleNamespace(
        host_shutdown_wait_seconds=for_host, shutdown_wait_seconds=for_any_stop
    )
    assert await shutdown.begin(settings, Mock()) == expected
