"""Every node tells a retry from a different request with the same key, also after a failover."""

import pytest
from fleet import Fleet

pytestmark = pytest.mark.cluster

WRITES = (
    ("POST", "/api/v1/jobs/deploy/run", lambda value: {"parameters": {"TOKEN": value}}),
    ("PATCH", "/api/v1/jobs/deploy", lambda value: {"owner": value}),
)


def test_a_reused_key_is_recognized_on_every_node_after_the_leader_died(tmp_path):
    with Fleet(tmp_path, 3) as fleet:
        leader = fleet.leader()
        parameters = [{"name": "TOKEN", "kind": "secret"}]
        leader.post("/api/v1/jobs", {"name": "deploy", "script": "true", "parameters": parameters})
        firsts = [
            leader.call(method, path, body("first"), Idempotency_Key="77-1").json()
            for method, path, body in WRITES
        ]
        leader.kill()
        fleet.leader()
        for node in fleet.alive():
            for (method, path, body), first in zip(WRITES, firsts, strict=True):
                other = node.call(method, path, body("other"), Idempotency_Key="77-1")
                again = node.call(method, path, body("first"), Idempotency_Key="77-1")
                assert (other.status, again.json()["id"]) == (422, first["id"])
            assert node.get("/api/v1/jobs/deploy")["version"] == 2
            assert len(node.get("/api/v1/runs")["items"]) == 1
