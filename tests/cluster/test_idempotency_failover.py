"""Every node tells a retry from a different request with the same key, also after a failover."""

import pytest

from tests.support.nodes.fleet import Fleet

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


def test_another_member_returns_the_original_response(tmp_path):
    with Fleet(tmp_path, 3) as fleet:
        one, other, removed = fleet.leader_first()

        def repeat(method, path, body=None):
            first, again = (
                node.call(method, f"/api/v1/{path}", body, Idempotency_Key="k")
                for node in (one, other)
            )
            assert first.status == again.status < 300, (path, first.body, again.body)
            return [it.json() for it in (first, again) if it.body]

        def same(field, responses):
            (value,) = {it[field] for it in responses}
            return value

        job = {"name": "backup", "script": "sleep 600", "schedule": "0 12 29 2 *"}
        same("id", repeat("POST", "jobs", job))
        run = same("id", repeat("POST", "jobs/backup/run", {"node": removed.name}))
        fleet.wait_run(run, "running")

        webhooks = repeat("POST", "jobs/backup/addresses", {"name": "ci", "sender": "github"})
        assert same("secret", webhooks)
        repeat("DELETE", f"jobs/backup/addresses/{same('id', webhooks)}")
        same("updated_at", repeat("PUT", "notifications/settings", {"on": ["lost"]}))
        channel = {"kind": "webhook", "url": f"{one.url}/healthz"}
        same("updated_at", repeat("PUT", "notifications/channels/ops", channel))
        same("id", repeat("POST", "notifications/channels/ops/test"))
        repeat("DELETE", "notifications/channels/ops")
        same("created_at", repeat("POST", "users", {"name": "zed", "password": "first password"}))
        passwords = {"current_password": "first password", "password": "other password"}
        repeat("PUT", "users/zed/password", passwords)
        repeat("DELETE", f"cluster/join-tokens/{one.post('/api/v1/cluster/join-token', {})['id']}")
        past = {"since": "2024-02-28T00:00:00Z", "until": "2024-03-02T00:00:00Z"}
        backfill = same("id", repeat("POST", "jobs/backup/backfill", past))
        repeat("DELETE", f"jobs/backup/backfill/{backfill}?kill=true")

        removed.kill()
        repeat("DELETE", f"nodes/{removed.name}?force=true")
        fleet.wait_run(run, "lost")
        assert same("state", repeat("POST", f"runs/{run}/resolve", {"state": "failed"})) == "failed"
        repeat("DELETE", "jobs/backup?kill=true")
