"""`croncord cluster shrink`, and members that join a peer list later or again."""

import os

import pytest

from croncord.errors import NodeRemoved
from tests.support.nodes.fleet import HANG_SECONDS, Fleet, run_cli, wait_for
from tests.support.nodes.growing_fleet import start_in_vain

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


def shrink(fleet, size, *options, file="secret"):
    peers = " ".join(f"{node.name}={node.raft},{node.url}" for node in fleet.nodes)
    words = ["cluster", "shrink", "--to", str(size), "--secret-file", str(fleet.directory / file)]
    return run_cli(*words, *options, env=os.environ | {"CRONCORD_PEER": peers})


def states(fleet):
    return {it["name"]: it["state"] for it in fleet.nodes[0].get("/api/v1/nodes")["items"]}


def start_run(fleet, name, script, node):
    first = fleet.nodes[0]
    first.post("/api/v1/jobs", {"name": name, "script": script, "target": {"nodes": [node]}})
    return first.post(f"/api/v1/jobs/{name}/run")["id"]


def log_of(node, run_id):
    return node.call("GET", f"/api/v1/runs/{run_id}/log").body.decode()


def in_pod(uid):
    return os.environ | {"CRONCORD_POD_UID": uid}


def test_members_leave_only_when_they_are_idle_and_return_only_in_a_new_pod(tmp_path):
    fleet = Fleet(tmp_path)
    for node in fleet.nodes:
        node.start(environment=in_pod("first"))
    with fleet:
        first, second, third = fleet.nodes
        gate = tmp_path / "gate"
        run = start_run(fleet, "long", f"until [ -e {gate} ]; do sleep 0.1; done; echo end", "n3")
        fleet.wait_run(run, "running")
        first.post("/api/v1/nodes/n2/drain")

        refused = shrink(fleet, 1, "--timeout", "4s")
        assert refused.returncode == 6
        assert "did not remove n2, n3: " in refused.stderr
        assert states(fleet) == {"n1": "up", "n2": "draining", "n3": "up"}

        gate.touch()
        assert shrink(fleet, 1).returncode == 0
        assert states(fleet) == {"n1": "up"}
        assert log_of(first, run) == "end\n"
        for node in (second, third):
            assert node.process.wait(HANG_SECONDS) == NodeRemoved.exit_code
        assert shrink(fleet, 1).returncode == 0

        third.start(environment=in_pod("first"))
        assert third.process.wait(HANG_SECONDS) == NodeRemoved.exit_code
        assert "delete its pod" in third.log.read_text()
        third.start(environment=in_pod("second"))
        wait_for(lambda: states(fleet) == {"n1": "up", "n3": "up"}, what="n3 to join again")
        assert len(list(third.data_dir.glob("replaced-*/raft"))) == 1


def test_a_refusal_names_its_cause(own_fleet):
    (own_fleet.directory / "other").touch(mode=0o600)
    (own_fleet.directory / "other").write_text("the secret of another cluster")
    assert "cluster secret" in shrink(own_fleet, 1, "--timeout", "5s", file="other").stderr
    run = start_run(own_fleet, "long", "sleep 600", "n3")
    own_fleet.wait_run(run, "running")
    assert f"n3 has active runs, such as {run}" in shrink(own_fleet, 1, "--timeout", "10s").stderr
    own_fleet["n2"].stop()
    wait_for(lambda: states(own_fleet)["n2"] == "down")
    assert "n2 is down" in shrink(own_fleet, 1, "--timeout", "10s").stderr
    own_fleet["n3"].kill()
    assert "quorum" in shrink(own_fleet, 1, "--timeout", "15s").stderr
    assert shrink(own_fleet, 3).returncode == 0


def test_logs_outlive_the_removal_and_return_of_their_whole_replica_set(tmp_path):
    fleet = Fleet(tmp_path, 5)
    for node in fleet.nodes:
        node.start(environment=in_pod("first"))
    with fleet:
        first, *others = fleet.nodes
        runs = {start_run(fleet, f"job-{n}", f"echo {n}", "n5"): f"{n}\n" for n in range(20)}
        replicas = [fleet.wait_run(run)["replicas"] for run in runs]
        assert any("n1" not in it for it in replicas)

        assert shrink(fleet, 1).returncode == 0
        assert {run: log_of(first, run) for run in runs} == runs

        for node in others:
            assert node.process.wait(HANG_SECONDS) == NodeRemoved.exit_code
        assert "was removed" in start_in_vain(others[0], NodeRemoved.exit_code)
        for node in others:
            node.start(environment=in_pod("second"))
        fleet.wait_ready()
        wait_for(lambda: {run: log_of(others[0], run) for run in runs} == runs, what="the logs")
