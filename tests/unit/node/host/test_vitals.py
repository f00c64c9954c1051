"""What a node tells about its machine."""

from datetime import UTC, datetime

from croncord.node.host.vitals import VitalsProbe
from croncord.node.process.cgroup_root import NO_GROUPS
from croncord.node.process.job_users import JobUsers
from croncord.protocol.capability_faults import fault_checks
from tests.support.manual_clock import ManualClock


async def test_vitals_are_those_of_this_machine(tmp_path):
    clock = ManualClock(datetime(2026, 3, 1, tzinfo=UTC))
    probe = VitalsProbe(
        users=JobUsers(),
        name="n1",
        version="1.2",
        directory=tmp_path,
        clock=clock,
        groups=NO_GROUPS,
    )
    await clock.advance(5)
    vitals = probe.measure(3, 42)
    assert (vitals.name, vitals.version, vitals.at) == ("n1", "1.2", clock.now())
    assert (vitals.running_runs, vitals.applied_index, vitals.uptime_seconds) == (3, 42, 5)
    assert 0 < vitals.memory_bytes < vitals.memory_total_bytes
    assert 0 < vitals.disk_bytes <= vitals.disk_total_bytes
    assert vitals.cpu_percent >= 0
    assert vitals.load_1m >= 0


async def test_unrecorded_runs_are_a_warning_for_a_day(tmp_path):
    clock = ManualClock(datetime(2026, 3, 1, tzinfo=UTC))
    probe = VitalsProbe(
        users=JobUsers(),
        name="n1",
        version="1.2",
        directory=tmp_path,
        clock=clock,
        groups=NO_GROUPS,
    )
    probe.note_unrecorded()
    probe.note_unrecorded()
    await clock.advance(86399)
    [check] = fault_checks(probe.measure(0, 0).faults)
    assert "lacks 2 runs" in str(check)
    await clock.advance(1)
    assert not probe.measure(0, 0).faults
