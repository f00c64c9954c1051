"""A script on a machine that sleeps while it runs: a shim whose clock jumps as over a suspend."""

import subprocess
import sys

import pytest

from croncord.node import rundir
from croncord.node.order import draw_up, write

HOUR_MS = 3_600_000
SHIM = """
import sys
from croncord.node import capture, launch, shim, spawn
begun, awake = spawn.boottime(), spawn.boottime

def boottime():
    slept = 3600 if awake() - begun > 0.3 else 0
    return awake() + slept

for module in (capture, launch, shim, spawn):
    module.boottime = boottime
shim.become_shim(sys.argv[1], lambda _error, _meta: None, is_inside=False)
"""


@pytest.mark.parametrize(
    ("script", "timeout_seconds", "outcome"),
    [("sleep 1", None, "exited"), ("sleep 60", 1800, "timed_out")],
)
def test_time_that_the_machine_slept_counts_for_durations_and_time_limits(
    bench_request, tmp_path, script, timeout_seconds, outcome
):
    request = bench_request(script, timeout_seconds=timeout_seconds)
    write(draft := draw_up(tmp_path, request, 0))
    directory = draft.directory
    subprocess.run([sys.executable, "-c", SHIM, directory], check=True, timeout=60)
    result = rundir.read_json(directory, rundir.RESULT)
    assert result["outcome"] == outcome
    assert HOUR_MS <= result["finished_ms"] - result["started_ms"] < HOUR_MS + 60_000
