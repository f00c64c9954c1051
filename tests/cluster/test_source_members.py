"""A git source on three real members: concurrent syncs, and one status across a failover."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.backend.git_source import job_files
from tests.support.nodes.fleet import wait_for
from tests.support.servers.git_servers import Repository
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.cluster

SHOP = "/api/v1/sources/shop"


def test_members_sync_concurrently_and_notify_once(own_fleet, tmp_path):
    fleet, repository = own_fleet, Repository(tmp_path / "shop")
    leader, follower, _ = fleet.leader_first()

    def wait_state(state):
        wait_for(lambda: follower.get(SHOP)["state"] == state, what=f"the state {state}")
        shown = [node.get(SHOP) for node in fleet.alive()]
        assert all(it == shown[0] for it in shown)
        return shown[0]

    commit = repository.commit(job_files(load="", report='after = [{ job = "load" }]'))
    settings = {"repository": repository.url, "every_seconds": 1}
    follower.change("PUT", SHOP, settings | {"manual": True})
    assert [it["change"] for it in wait_state("behind")["plan"]["items"]] == ["create"] * 2
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(lambda node: node.post(f"{SHOP}/sync"), fleet.nodes))
    assert [it["source"]["commit"] for it in results] == [commit] * 3
    assert [it["version"] for it in follower.get("/api/v1/jobs")["items"]] == [1, 1]

    with http_sink() as sink:
        notifications = "/api/v1/notifications"
        follower.change("PUT", f"{notifications}/channels/c", {"kind": "webhook", "url": sink.url})
        follower.change("PUT", f"{notifications}/settings", {"channels": ["c"]})
        repository.commit(job_files(load='secrets = ["DB"]'))
        assert "jobs/load.toml:3" in wait_state("failed")["message"]
        leader.kill()
        fleet.leader()
        follower.change("PUT", SHOP, settings)
        wait_state("failed")
        follower.change("PUT", "/api/v1/secrets/DB", {"value": "long enough"})
        wait_state("synced")

        def events():
            return sorted({it["id"]: it["event"] for it in sink.payloads()}.values())

        wait_for(lambda: "source_recovery" in events(), what="the recovery")
        assert [it for it in events() if "source" in it] == ["source_failure", "source_recovery"]
