"""An upgrade with open problems repeats no alert, and their incidents are resolved later."""

import pytest

from tests.support.nodes.fleet import wait_for
from tests.support.nodes.mixed_fleet import PATIENCE, MixedFleet
from tests.support.releases import release_at
from tests.support.servers.notification_sinks import http_sink

pytestmark = [pytest.mark.cluster, pytest.mark.full]

NAMES = ("repaired", "muted", "deleted", "overdue")


def keys(pager, action):
    return sorted(it["dedup_key"] for it in pager.payloads() if it["event_action"] == action)


def test_open_problems_survive_an_upgrade_and_a_killed_leader(tmp_path):
    release, fixed = release_at(5), tmp_path / "fixed"
    with http_sink() as chat, http_sink() as pager, MixedFleet(tmp_path, release, chat) as fleet:
        pager.body, node = b'{"status": "success"}', fleet.nodes[0]

        def said():
            return [it["text"] for it in chat.payloads()]

        def is_delivered():
            found = node.get("/api/v1/notifications")["items"]
            return all(it["state"] == "delivered" for it in found)

        for path, body in (
            ("channels/chat", {"kind": "slack", "url": chat.url}),
            ("channels/pager", {"kind": "pagerduty", "url": pager.url, "key": "k" * 32}),
            ("settings", {"channels": ["chat", "pager"]}),
        ):
            node.change("PUT", f"/api/v1/notifications/{path}", body)
        for name in (*NAMES, "later"):
            node.post("/api/v1/jobs", {"name": name, "script": f"test -e {fixed}\n"})
        node.change("PATCH", "/api/v1/jobs/overdue", {"expect_within_seconds": 1})
        for name in NAMES[:-1]:
            node.post(f"/api/v1/jobs/{name}/run")
        wait_for(lambda: len(said()) == len(NAMES) and is_delivered(), PATIENCE, "the alerts")

        fleet.upgrade_together()
        node.post("/api/v1/jobs/later/run")  # a burst would arrive with or before its message
        wait_for(lambda: "later failed" in said()[-1] and is_delivered(), PATIENCE, "a new alert")
        assert len(said()) == len(keys(pager, "trigger")) == len(NAMES) + 1

        leader, node, _ = fleet.leader_first()
        leader.kill()
        leader.start()
        fleet.wait_ready(PATIENCE)
        fixed.touch()
        node.change("PATCH", "/api/v1/jobs/muted", {"notify": {"muted": True}})
        node.change("PATCH", "/api/v1/jobs/overdue", {"expect_within_seconds": None})
        node.change("DELETE", "/api/v1/jobs/deleted")
        for name in ("repaired", "muted", "later"):
            node.post(f"/api/v1/jobs/{name}/run")
        wait_for(lambda: keys(pager, "resolve") == keys(pager, "trigger"), PATIENCE, "the resolves")
        wait_for(lambda: all(it in "".join(said()[5:]) for it in NAMES), PATIENCE, "the ends")
