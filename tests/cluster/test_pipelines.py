"""A pipeline starts a job by its secret address and waits, whatever happens to the nodes meanwhile."""

from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pytest

from tests.support.nodes.fleet import HANG_SECONDS, wait_for
from tests.support.script_probes import Gate

pytestmark = pytest.mark.cluster

SCRIPT = 'touch "$FLAG"; {gate.wait}; echo "::output version=$VERSION"; exit 3'


def test_a_waiting_client_gets_the_result_though_the_leader_dies(own_fleet, tmp_path):
    leader, asked, other = own_fleet.leader_first()
    flag, gate = tmp_path / "started", Gate(tmp_path / "gate")
    inputs = {"environment": {"FLAG": str(flag)}, "parameters": [{"name": "VERSION"}]}
    job = {"name": "deploy", "script": SCRIPT.format(gate=gate), **inputs}
    leader.post("/api/v1/jobs", job | {"target": {"nodes": [other.name]}})
    made = leader.post("/api/v1/jobs/deploy/addresses", {"name": "ci"})
    path, body = urlsplit(made["url"]).path, {"environment": {"VERSION": "7"}}
    with ThreadPoolExecutor() as pool:
        call = pool.submit(asked.call, "POST", f"{path}?wait={HANG_SECONDS}", body)
        wait_for(flag.exists, what="the script to run")
        leader.kill()
        own_fleet.leader()
        assert not call.done()
        gate.open()
        answer = call.result()
    told = answer.json()
    assert (answer.status, told["state"], told["exit_code"]) == (200, "failed", 3)
    assert told["outputs"] == {"version": "7"}
    again = other.call("GET", urlsplit(told["again"]).path).json()
    assert again["run"] == told["run"]
