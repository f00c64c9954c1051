"""`doctor` and `cluster status` fail when logs are missing or runs are overdue, and only then."""

import os
import shutil
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.nodes.fake_clocks import ClockFleet, needs_faketime
from tests.support.nodes.fleet import TOKEN, run_cli, wait_for

pytestmark = pytest.mark.cluster

PATIENCE = 120
DAYS = 25


def croncord(node, *words):
    environment = os.environ | {"CRONCORD_URL": node.url, "CRONCORD_TOKEN": TOKEN}
    return run_cli(*words, env=environment)


def failing_checks(node, name):
    checks = node.get("/api/v1/cluster")["health"]["checks"]
    return [it for it in checks if (it["check"], it["verdict"]) == (name, "bad")]


def assert_commands_fail(node, message):
    for words in (["doctor"], ["cluster", "status"], ["cluster", "status", "--json"]):
        done = croncord(node, *words)
        assert (done.returncode, message in done.stdout) == (1, True), done.stdout


def test_new_days_of_logs_are_kept_and_their_loss_on_all_nodes_is_reported(own_fleet):
    node = own_fleet["n1"]
    job = {"name": "daily", "schedule": "0 0 * * *", "script": "seq 20000\n", "overlap": "allow"}
    node.post("/api/v1/jobs", job)
    until = datetime.now(UTC) - timedelta(days=1)
    span = {"since": (until - timedelta(days=DAYS)).isoformat(), "until": until.isoformat()}
    node.post("/api/v1/jobs/daily/backfill", span | {"max_parallel": 20})
    runs = node.get("/api/v1/runs?job=daily&trigger=backfill&limit=100")["items"]
    assert len(runs) == DAYS
    for run in runs:
        path = f"/api/v1/runs/{run['id']}"
        assert own_fleet.wait_run(run["id"], seconds=PATIENCE)["state"] == "succeeded"
        wait_for(lambda path=path: len(node.get(path)["log"]["copies"]) == 3, PATIENCE, "copies")
        assert len(node.call("GET", f"{path}/log").body.split()) == 20000
    assert [*own_fleet.directory.glob("*/logs/damaged-*")] == []
    assert failing_checks(node, "logs") == []
    assert croncord(node, "cluster", "status").returncode == 0

    day = f"blocks-{datetime.fromisoformat(runs[0]['nominal_time']):%Y%m%d}"
    for each in own_fleet.nodes:
        each.kill()
    for each in own_fleet.nodes:
        shutil.rmtree(each.data_dir / "logs" / day)
        each.start()
    own_fleet.wait_ready()
    wait_for(lambda: failing_checks(node, "logs"), PATIENCE, "the loss to be reported")
    assert_commands_fail(node, "logs of 1 run are missing")


@needs_faketime
def test_a_run_that_no_node_takes_fails_the_health_check_until_it_is_cancelled(tmp_path):
    with ClockFleet(tmp_path, 1) as fleet:
        (node,) = fleet.nodes
        node.post("/api/v1/jobs", {"name": "report", "script": "true\n"})
        node.post("/api/v1/nodes/n1/drain")
        run = node.post("/api/v1/jobs/report/run")
        assert node.stop() == 0
        fleet.set_clock(node, "+120")
        fleet.start(node)
        fleet.wait_ready()
        wait_for(lambda: failing_checks(node, "runs"), PATIENCE, "the run to be overdue")
        assert_commands_fail(node, "report has been waiting for a node")
        node.post(f"/api/v1/runs/{run['id']}/kill")
        fleet.wait_run(run["id"])
        assert croncord(node, "cluster", "status").returncode == 0
