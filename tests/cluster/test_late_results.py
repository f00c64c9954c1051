"""Scripts end while their node is unreachable. Their logs, outputs and artifacts arrive later."""

import signal

import pytest

from tests.cluster.test_workers import FleetWithWorker
from tests.support.nodes.fleet import wait_for
from tests.support.nodes.tuned_nodes import lost_after
from tests.support.script_probes import Gate

pytestmark = pytest.mark.cluster

SCRIPT = """echo before; {gate.wait}
echo 1 >"$CRONCORD_FILES/report"; echo "::output rows=7"; echo during
"""


def wait_for_log(fleet, run_id, text):
    def is_everywhere():
        return all(text in fleet.output(run_id, node) for node in fleet.alive())

    wait_for(is_everywhere, what=f"{text!r} in the log on each member")


@pytest.mark.parametrize("fault", [signal.SIGSTOP, signal.SIGKILL], ids=["paused", "restarted"])
def test_late_results_of_a_worker_are_whole(tmp_path, fault):
    gate = Gate(tmp_path / "gate")
    script = SCRIPT.format(gate=gate)
    with FleetWithWorker(tmp_path).running(lost_after(6)) as fleet:
        runs = [
            fleet.start_run("plain", script),
            fleet.start_run("killed", script),
            fleet.start_run("repeated", script, delivery="at_least_once"),
        ]
        for run_id in runs:
            wait_for_log(fleet, run_id, "before")
        fleet.worker.signal(fault)
        gate.open()
        first = fleet.member_of_worker()
        first.stop()  # the worker must return through another member
        member = fleet.leader()
        for run_id in runs:
            closed = f"run {run_id} was lost, so its log was closed"
            wait_for(lambda it=closed: it in fleet.leader().log.read_text(), what=closed)
        member.post(f"/api/v1/runs/{runs[1]}/kill")

        if fault == signal.SIGKILL:
            fleet.worker.process.wait()
            fleet.worker.start()
        else:
            fleet.worker.signal(signal.SIGCONT)
        for run_id in runs:
            run = fleet.wait_run(run_id, "succeeded")
            assert (run["attempt"], run["detail"]) == (1, "")
            assert run["messages"]["outputs"] == {"rows": "7"}
            assert member.call("GET", f"/api/v1/runs/{run_id}/files/report").body == b"1\n"
        first.start()
        wait_for(first.is_ready, what="the first member")
        for run_id in runs:
            wait_for_log(fleet, run_id, "during")
