"""A script on a machine that sleeps while it runs: a shim whose clock jumps as over a suspend."""

import subprocess
import sys

import pytest

from croncord.node.process.job_home import JobHome
from croncord.node.process.launch_spec import draw_up, write
from croncord.node.shim import rundir
from tests.support.system.unix_users import ANY_USER

HOUR_MS = 3_600_000
SHIM = """
import os, sys
from croncord.node.shim import launch, log_capture as capture, rundir, spawn, supervisor as shim
awake = spawn.boottime

def boottime():
    slept = 3600 if os.path.exists(os.path.join(sys.argv[1], rundir.MAIN)) else 0
    return awake() + slept

for module in (capture, launch, shim, spawn):
    module.boottime = boottime
shim.become_shim(sys.argv[1], lambda _error, _meta: None, is_inside=False)
"""
"""The machine sleeps for an hour when the shim has recorded the start of the script."""
UNTIL_RESUMED = f'until [ -e "$(dirname "$0")/{rundir.MAIN}" ]; do sleep 0.01; done'


@pytest.mark.parametrize(
    ("script", "timeout_seconds", "outcome"),
    [(UNTIL_RESUMED, None, "exited"), ("sleep 600", 1800, "timed_out")],
    ids=["exits", "times out"],
)
def test_time_that_the_machine_slept_counts_for_durations_and_time_limits(
    bench_request, tmp_path, script, timeout_seconds, outcome
):
    request = bench_request(script, timeout_seconds=timeout_seconds)
    write(draft := draw_up(tmp_path, request, 0, JobHome(tmp_path), ANY_USER))
    directory = draft.directory
    subprocess.run([sys.executable, "-c", SHIM, directory], check=True, timeout=60)
    result = rundir.read_json(directory, rundir.RESULT)
    assert result["outcome"] == outcome
    assert HOUR_MS <= result["finished_ms"] - result["started_ms"] < HOUR_MS + 60_000
