"""Real members and workers report their capabilities and the faults of those."""

import os

import pytest

from tests.support.nodes.fleet import Fleet, FleetNode, free_ports, wait_for

pytestmark = pytest.mark.cluster


def test_a_member_and_a_worker_report_a_missing_runtime_while_it_is_configured(tmp_path):
    settings = {"CRONCORD_CONTAINER_RUNTIME": "podman", "PATH": str(tmp_path)}
    with Fleet(tmp_path, 1) as fleet:
        member = fleet["n1"]
        token = member.post("/api/v1/cluster/join-token", {"role": "worker"})["token"]
        worker = FleetNode(fleet, "w1", *free_ports(2), ["--role", "worker", "--join", member.url])

        def reports():
            cluster = member.get("/api/v1/cluster?stale=allow")
            faults = [
                it for it in cluster["health"]["checks"] if it["check"] == "container runtime"
            ]
            return (
                [it["capabilities"] for it in cluster["nodes"]],
                [(it["verdict"], it["message"]) for it in faults],
            )

        member.stop()
        member.start(environment=os.environ | settings)
        fleet.wait_ready()
        worker.start(environment=os.environ | settings | {"CRONCORD_JOIN_TOKEN": token})
        fault = "podman is not installed, or not in the daemon's PATH"
        wait_for(lambda: reports() == ([["containers"]] * 2, [("warning", f"n1, w1: {fault}")]))
        assert worker.stop() == 0
        worker.start()
        wait_for(lambda: reports() == ([["containers"], []], [("warning", f"n1: {fault}")]))
