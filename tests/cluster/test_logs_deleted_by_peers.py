"""A replaced node gives up the logs that the other nodes deleted to free disk space."""

import shutil
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.nodes.fleet import wait_for

pytestmark = pytest.mark.cluster

DAYS = 8


def metrics(node):
    return node.call("GET", "/metrics").body.decode().splitlines()


def test_a_replaced_node_gives_up_logs_that_the_others_deleted(own_fleet):
    n1, _, replaced = own_fleet.nodes
    script = "head -c 1000000 /dev/urandom | base64\n"
    job = {"name": "daily", "schedule": "0 0 * * *", "script": script, "overlap": "allow"}
    n1.post("/api/v1/jobs", job)
    until = datetime.now(UTC) - timedelta(days=1)
    span = {"since": (until - timedelta(days=DAYS)).isoformat(), "until": until.isoformat()}
    n1.post("/api/v1/jobs/daily/backfill", span | {"max_parallel": 4})
    runs = n1.get("/api/v1/runs?job=daily&trigger=backfill")["items"]
    paths = [f"/api/v1/runs/{run['id']}" for run in runs]
    for run, path in zip(runs, paths, strict=True):
        own_fleet.wait_run(run["id"])
        wait_for(lambda path=path: len(n1.get(path)["log"]["copies"]) == 3, what="copies")

    for node in own_fleet.nodes:
        node.stop()
    n1._arguments += ["--output-bytes", "6000000"]  # all nodes share this list
    own_fleet.start_cluster()
    wait_for(lambda: n1.get(paths[-1])["log"]["unavailable"] == "deleted", what="the deletion")
    replaced.kill()
    shutil.rmtree(replaced.data_dir)
    own_fleet.start_cluster()

    def given_up():
        lines = metrics(replaced)
        logs = [n1.get(path)["log"] for path in paths]
        deleted = sum(log["unavailable"] == "deleted" for log in logs)
        # Until the replaced node has all run records, some logs count as neither.
        if deleted + sum(len(log["copies"]) == 3 for log in logs) < len(logs):
            return None
        expected = {
            f'croncord_output_given_up{{reason="deleted"}} {deleted}',
            'croncord_output_given_up{reason="lost"} 0',
            "croncord_output_copies_missing 0",
        }
        return deleted and expected <= {*lines} and expected

    expected = wait_for(given_up, what="the deleted logs to be given up")
    assert "the other nodes have deleted them" in replaced.log.read_text()
    page = paths[-1].removeprefix("/api/v1")
    wait_for(lambda: b"logs were deleted" in replaced.call("GET", page).body, what="the run's page")
    checks = n1.get("/api/v1/cluster")["health"]["checks"]
    assert {check["verdict"] for check in checks if check["check"] == "logs"} <= {"ok"}
    replaced.kill()
    own_fleet.start_cluster()
    wait_for(lambda: expected <= {*metrics(replaced)}, what="the same metrics")
