"""Open failures on real nodes, through a leader failure."""

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.cluster


def test_rerun_loads_every_failed_file_and_recovers_once(tmp_path):
    inbox, database, loaded = tmp_path / "inbox", tmp_path / "db-up", tmp_path / "loaded"
    inbox.mkdir()
    files = [inbox / name for name in "abc"]
    with http_sink() as sink, Fleet(tmp_path) as fleet:
        leader, node, other = fleet.leader_first()
        node.change(
            "PUT", "/api/v1/notifications/channels/ops", {"kind": "webhook", "url": sink.url}
        )
        job = {
            "name": "inbox",
            "script": f'test -e {database} && echo "$CRONCORD_FILE" >> {loaded}',
            "schedule": "@after-end 1s",
            "wait_for": [{"file": f"{inbox}/*", "new": True, "steady_seconds": 0}],
            "target": {"nodes": [node.name]},
            "notify": {"channels": ["ops"]},
        }
        node.post("/api/v1/jobs", job)

        def owed():
            return sorted(it["work"] for it in other.get("/api/v1/failures")["items"])

        for file in files:
            file.touch()
        wait_for(lambda: len(owed()) == len(files))
        database.touch()
        (inbox / "d").touch()
        wait_for(lambda: other.get("/api/v1/jobs/inbox")["last_run"]["state"] == "succeeded")
        leader.kill()
        fleet.leader()
        assert owed() == [f"file {file}" for file in files]

        report = node.post("/api/v1/failures:rerun", {"job": "inbox"})
        assert [it["error"] for it in report["results"]] == [""] * len(files)
        wait_for(lambda: "recovery" in sink.events())
        assert sorted(loaded.read_text().split()) == [str(inbox / name) for name in "abcd"]
        assert owed() == []
        # A new leader can repeat a delivery, with the same ID.
        events = {it["id"]: it["event"] for it in sink.payloads()}
        assert list(events.values()) == ["failure"] * len(files) + ["recovery"]
