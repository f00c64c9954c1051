"""A pager gets the problems that it has missed, from real nodes."""

import re

import pytest

from tests.cluster.test_true_health import MONDAY, add_job, repair
from tests.support.nodes.fleet import run_cli, wait_for
from tests.support.nodes.watched_fleet import WatchedFleet
from tests.support.releases import release_at

pytestmark = [pytest.mark.cluster, pytest.mark.full]

ONLY_FAILURES = {"on": ["failure"]}


def paged(fleet, count):
    """Wait for that many pages about jobs, and until no more are due. Return the jobs' names."""

    def names():
        triggers = (it["payload"] for it in fleet.pager.payloads() if "payload" in it)
        return [it["component"] for it in triggers if it["component"]]

    wait_for(lambda: len(names()) >= count, what=f"{count} pages")
    wait_for(lambda: is_all_sent(fleet), what="the other notifications")
    return names()


def is_all_sent(fleet):
    problems = fleet.api.get("/api/v1/problems")["items"]
    is_pending = fleet.api.get("/api/v1/notifications?state=pending")["items"]
    texts = (it.get("notification", "") for it in problems)  # 0.6.0 has none
    return not is_pending and not any(re.search("message to [^;]*pager", it) for it in texts)


def test_a_new_route_and_a_corrected_key_page_for_what_is_open(tmp_path):
    with WatchedFleet(tmp_path, MONDAY) as fleet:
        fleet.croncord("job", "create", "nas", "--heartbeat", "--expect-within", "2m")
        fleet.croncord("job", "edit", "nas", "--notify-channel", "chat")
        fleet.move_to("2031-03-03 12:10")
        wait_for(lambda: fleet.chat.requests, what="the late heartbeat")
        fleet.croncord("job", "edit", "nas", "--add-notify-channel", "pager")
        assert paged(fleet, 1) == ["nas"]

        for key, count in (("k" * 32, 1), ("c" * 32, 2)):
            channel = {"kind": "pagerduty", "url": fleet.pager.url, "key": key}
            fleet.api.change("PUT", "/api/v1/notifications/channels/pager", channel)
            assert paged(fleet, count) == ["nas"] * count
        first, second = fleet.pager.payloads()
        assert (second["routing_key"], second["dedup_key"]) == ("c" * 32, first["dedup_key"])


def test_a_restore_pages_for_a_failure_that_could_not_be_delivered(tmp_path):
    with WatchedFleet(tmp_path, MONDAY) as fleet:
        node, backup = fleet.api, tmp_path / "cluster.backup"
        fleet.pager.status = 400
        add_job(fleet, "export")
        fleet.run("export")
        wait_for(lambda: fleet.pager.requests, what="the rejected page")
        fleet.croncord("cluster", "backup", "--output", str(backup))
        node.kill()
        lost = node.data_dir.rename(tmp_path / "lost")
        fleet.pager.status = 200
        fleet.pager.requests.clear()
        restored = run_cli(
            *("cluster", "restore", str(backup), "--data-dir", str(node.data_dir)),
            *("--name", node.name, "--http", node.url.rpartition("/")[2], "--raft", node.raft),
            *("--old-secret-file", str(lost / "cluster.secret")),
        )
        assert restored.returncode == 0, restored.stderr
        fleet.start(node)
        fleet.wait_ready()
        assert paged(fleet, 1) == ["export"]
        repair(fleet)
        fleet.run("export")
        wait_for(lambda: fleet.incidents() == 0, what="the recovery")


def test_an_upgrade_pages_once_for_what_the_pager_never_had(tmp_path):
    release = release_at(6)
    with WatchedFleet(tmp_path, MONDAY, 3, release=release) as fleet:
        wait_for(lambda: fleet.api.get("/api/v1/cluster")["level"]["agreed"] == 6)
        add_job(fleet, "failed")
        add_job(fleet, "no-recovery", notify=ONLY_FAILURES)
        add_job(fleet, "paused", pause_after_failures=1, schedule="0 13 * * *")
        add_job(fleet, "rerouted", notify={"channels": ["chat"]})
        add_job(fleet, "muted", notify={"muted": True})
        add_job(fleet, "late", expect_within_seconds=600)
        for name in ("failed", "no-recovery", "rerouted", "muted"):
            fleet.run(name)
        fleet.scheduled_run("paused", "2031-03-03 13:00")
        known = ["failed", "late", "no-recovery", "paused"]
        assert sorted(paged(fleet, 4)) == known
        fleet.api.change("PATCH", "/api/v1/jobs/rerouted", {"notify": {"channels": []}})
        events = len(fleet.program.requests)

        for node in fleet.nodes:
            assert node.stop() == 0
        for node in fleet.nodes:
            node.release = None
            fleet.start(node)
        fleet.wait_ready()
        assert paged(fleet, 5)[4:] == ["rerouted"]
        fleet.leader().kill()
        fleet.move_to("2031-03-03 13:05")
        fleet.wait_ready()
        add_job(fleet, "afterward")
        fleet.run("afterward")
        assert paged(fleet, 6)[4:] == ["rerouted", "afterward"]
        sent = [it for it in fleet.program.payloads()[events:] if it["job"]]
        assert [(it["event"], it["job"]["name"]) for it in sent] == [
            ("failure", "rerouted"),
            ("failure", "afterward"),
        ]
