"""A node reports for how long its scripts have run, which proves an overlap to the leader."""

import time

import msgspec

from croncord.node.peers.node_reports import NodeReports
from croncord.protocol.vitals import RunningScripts
from tests.support.builders import NOON, at, vitals
from tests.support.manual_clock import ManualClock


async def test_a_script_is_reported_until_it_ends_also_after_a_restart_of_the_daemon(bench):
    gate, began = bench.gate(), time.monotonic()
    key = await bench.launch(f"echo up; {gate}")
    await bench.logs.until_output(key, b"up")
    before = bench.runner.script_seconds()[key.run_id]
    await bench.runner.stop()
    bench.runner = bench.fresh_runner()
    await bench.runner.start()
    after = bench.runner.script_seconds()[key.run_id]
    assert 0 <= before < after <= time.monotonic() - began + 0.002  # the start is in milliseconds
    gate.open()
    await bench.runner.wait(key)
    assert bench.runner.script_seconds() == {}


def test_the_leader_keeps_the_scripts_in_its_own_time_and_does_not_pass_them_on():
    reports = NodeReports(ManualClock(NOON))
    report = msgspec.structs.replace(
        vitals("n2", at(1)), clock_offset_ms=3000, script_seconds={"run": 5.0}
    )
    reports.record(report)
    (passed_on,) = reports.table()
    assert passed_on.vitals.script_seconds == {}
    assert reports.scripts() == {"n2": RunningScripts(at=at(-2), seconds={"run": 5.0})}
    reports.record(vitals("n2", NOON))
    assert reports.scripts() == {}
