"""An `alertmanager` channel of a real node, with the real Prometheus Alertmanager."""

import pytest

from tests.support.nodes.fleet import Fleet, free_ports, wait_for
from tests.support.servers.alertmanager import PASSWORD_IN_URL, alertmanager

pytestmark = pytest.mark.cluster

RESENDS_OFTEN = """
import runpy
from croncord.features.notifications.channels import alertmanager

alertmanager.RESEND_SECONDS = 0.2
runpy.run_module("croncord", run_name="__main__")
"""


def run(node, script):
    node.change("PUT", "/api/v1/jobs/backup", {"script": script, "tags": ["db"]})
    return node.post("/api/v1/jobs/backup/run?wait=50")


def test_alerts_fire_survive_restarts_and_are_resolved(tmp_path):
    (port,) = free_ports(1)
    path = "/api/v1/notifications/channels/ops"
    channel = {"kind": "alertmanager", "url": f"http://ada:{PASSWORD_IN_URL}@127.0.0.1:{port}"}
    settings = {"channels": ["ops"], "url": "https://cron.example"}
    with Fleet(tmp_path, 1).running(("-c", RESENDS_OFTEN)) as fleet:
        (node,) = fleet.nodes
        node.change("PUT", path, channel)
        node.change("PUT", "/api/v1/notifications/settings", settings)
        with alertmanager(tmp_path, port) as firing:
            assert node.post(f"{path}/test")["state"] == "delivered"
            assert firing().keys() == {"CronCordTest"}
            failed = run(node, "echo disk full; exit 3")
            alert = wait_for(lambda: firing().get("CronCordJobFailed"))
        assert alert["labels"].pop("cluster_id")
        assert alert["labels"] == {
            "alertname": "CronCordJobFailed",
            "severity": "critical",
            "job": "croncord",
            "job_name": "backup",
            "tags": ",db,",
        }
        assert alert["annotations"]["summary"] == "backup failed (exit code 3)"
        assert alert["annotations"]["logs"] == "disk full"
        assert alert["generatorURL"] == f"https://cron.example/runs/{failed['id']}"

        node.kill()
        with alertmanager(tmp_path, port) as firing:
            node.start()
            fleet.wait_ready()
            again = wait_for(lambda: firing().get("CronCordJobFailed"))
            assert again["fingerprint"] == alert["fingerprint"]
            run(node, "true")
            wait_for(lambda: firing() == {}, what="the recovery")
            run(node, "false")
            wait_for(firing, what="the second failure")
            node.change("DELETE", "/api/v1/jobs/backup")
            wait_for(lambda: firing() == {}, what="the end of the deleted job's alert")
        assert PASSWORD_IN_URL not in node.log.read_text()


def test_an_alert_follows_its_problem(tmp_path):
    (port,) = free_ports(1)
    channel = {"kind": "alertmanager", "url": f"http://ada:{PASSWORD_IN_URL}@127.0.0.1:{port}"}
    job = {"script": "exit 3", "schedule": "@yearly", "pause_after_failures": 1}
    with (
        Fleet(tmp_path, 1).running(("-c", RESENDS_OFTEN)) as fleet,
        alertmanager(tmp_path, port) as firing,
    ):

        def annotations():
            return firing().get("CronCordJobFailed", {}).get("annotations", {})

        (node,) = fleet.nodes
        node.change("PUT", "/api/v1/notifications/channels/ops", channel)
        node.change("PUT", "/api/v1/notifications/settings", {"channels": ["ops"]})
        node.change("PUT", "/api/v1/jobs/backup", job | {"schedule": "@every 1s"})
        wait_for(lambda: "is now paused" in annotations().get("summary", ""), what="the pause")
        first = firing()["CronCordJobFailed"]
        node.change("PUT", "/api/v1/jobs/backup", job | {"paused": True})
        node.post("/api/v1/jobs/backup/resume")
        wait_for(lambda: "paused" not in str(annotations()), what="the end of the pause")
        node.post("/api/v1/problems:acknowledge", {"job": "backup", "note": "new disk on Monday"})
        said = wait_for(lambda: annotations().get("acknowledged"), what="the acknowledgment")
        assert said.endswith(": new disk on Monday")
        last = firing()["CronCordJobFailed"]
        assert (last["fingerprint"], last["startsAt"]) == (first["fingerprint"], first["startsAt"])
        run(node, "true")
        wait_for(lambda: firing() == {}, what="the recovery")
