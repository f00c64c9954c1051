"""An `alertmanager` channel of a real node, with the real Prometheus Alertmanager."""

import base64
import contextlib
import json
import subprocess
from http.client import HTTPConnection

import pytest

from tests.support.nodes.fleet import Fleet, free_ports, wait_for
from tests.support.prerequisites import require

pytestmark = pytest.mark.cluster

PASSWORD, PASSWORD_IN_URL = "p@ss/word", "p%40ss%2Fword"
BCRYPT = "$2b$04$an78FmdLV4/zcIIuIkcp9ej.Nw9HWajHtLgjExW7wP2hXGchkDyuS"
RESENDS_OFTEN = """
import runpy
from croncord.features.notifications.channels import alertmanager

alertmanager.RESEND_SECONDS = 0.2
runpy.run_module("croncord", run_name="__main__")
"""


@contextlib.contextmanager
def alertmanager(directory, port):
    """Run Alertmanager with basic authentication; yields a function that returns its firing alerts."""
    config = {"route": {"receiver": "none"}, "receivers": [{"name": "none"}]}
    (directory / "config.yml").write_text(json.dumps(config))
    (directory / "web.yml").write_text(json.dumps({"basic_auth_users": {"ada": BCRYPT}}))
    command = [
        require("prometheus-alertmanager"),
        f"--config.file={directory}/config.yml",
        f"--web.config.file={directory}/web.yml",
        f"--storage.path={directory}/alertmanager",
        f"--web.listen-address=127.0.0.1:{port}",
        "--cluster.listen-address=",
    ]
    credentials = base64.b64encode(f"ada:{PASSWORD}".encode()).decode()

    def firing():
        connection = HTTPConnection("127.0.0.1", port)
        headers = {"Authorization": f"Basic {credentials}"}
        with contextlib.closing(connection), contextlib.suppress(ConnectionError):
            connection.request("GET", "/api/v2/alerts", headers=headers)
            return {it["labels"]["alertname"]: it for it in json.load(connection.getresponse())}
        return None

    with subprocess.Popen(command) as process:
        try:
            wait_for(lambda: firing() is not None, what="Alertmanager")
            yield firing
        finally:
            process.kill()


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
