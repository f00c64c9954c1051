"""A script is tried on real nodes before a job has it."""

import pytest

from tests.support.nodes.fleet import wait_for
from tests.support.script_probes import Gate

pytestmark = pytest.mark.cluster


def test_a_test_run_executes_once_though_the_leader_dies_and_all_nodes_know_its_result(
    own_fleet, tmp_path
):
    leader, asked, other = own_fleet.leader_first()
    began, gate = tmp_path / "began", Gate(tmp_path / "gate")
    tried = {
        "script": f'echo "$CRONCORD_TRIGGER" >> {began}; {gate.wait}; exit 3',
        "target": {"nodes": [other.name]},
        "retries": {"count": 2, "delay_seconds": 0},
    }
    run = asked.post("/api/v1/jobs:try", tried)["id"]
    wait_for(began.exists, what="the script to run")
    leader.kill()
    own_fleet.leader()
    gate.open()
    assert own_fleet.wait_run(run, "failed", node=asked)["exit_code"] == 3
    leader.start()
    own_fleet.wait_ready()
    told = leader.get(f"/api/v1/runs/{run}")
    assert (told["state"], told["attempt"], told["node"]) == ("failed", 1, other.name)
    assert began.read_text() == "trial\n"
    assert leader.get("/api/v1/jobs")["total"] == 0
