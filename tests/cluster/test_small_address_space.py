"""Logs of 400 days are written, searched, copied and deleted within a Raspberry Pi's address space."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.cluster.test_logs_retention import gauge
from tests.support.nodes.fleet import TOKEN, run_cli, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet
from tests.support.nodes.tuned_nodes import tuned

pytestmark = pytest.mark.cluster

DAYS = 400
LIMITED = ["prlimit", f"--as={512 << 30}"]
PROGRAM = tuned({"logs.retention.PASS_SECONDS": 1.0})
SCRIPT = 'head -c 3000 /dev/urandom | base64; echo "rows=$CRONCORD_NOMINAL_TIME"\n'
"""A smaller log would be stored in the index, not in the file of its day."""


def limit(node):
    node.inside, node.PROGRAM = LIMITED, PROGRAM
    return node


def found_lines(node):
    words = ["run", "search", "rows=", "--limit", "1000", "--url", node.url, "--token", TOKEN]
    search = run_cli(*words)
    assert search.returncode == 0
    assert "could not be searched" not in search.stderr
    return {line.rpartition("rows=")[2] for line in search.stdout.splitlines()}


def days_on_disk(node):
    return len(list(node.data_dir.glob("logs/blocks-*")))


def runs(node, query):
    return node.get(f"/api/v1/runs?job=nightly&limit=1000&{query}")["items"]


def newest_of_two(node):
    kept = runs(node, "")
    return kept[0]["id"] if len(kept) == 2 else None


def test_logs_are_written_searched_copied_and_deleted(tmp_path):
    fleet = GrowingFleet(tmp_path)
    first = limit(fleet["n1"])
    with fleet:
        job = {"name": "nightly", "schedule": "0 0 * * *", "script": SCRIPT, "overlap": "allow"}
        retention = {"days": 2 * DAYS, "runs": 2 * DAYS}
        first.post("/api/v1/jobs", job | {"paused": True, "retention": retention})
        until = datetime.now(UTC) - timedelta(days=1)
        span = {"since": (until - timedelta(days=DAYS)).isoformat(), "until": until.isoformat()}
        first.post("/api/v1/jobs/nightly/backfill", span | {"max_parallel": 20})
        wait_for(lambda: len(runs(first, "state=succeeded")) == DAYS, what="the backfill")
        wait_for(lambda: days_on_disk(first) == DAYS, what="a file for each day")
        lines = found_lines(first)
        assert len(lines) == DAYS

        second = limit(fleet.machine("n2"))
        fleet.give(second, fleet.make_token()["token"])
        fleet.take(second)
        wait_for(lambda: days_on_disk(second) == DAYS, what="the copies")
        assert found_lines(second) == lines

        first.change("PATCH", "/api/v1/jobs/nightly", {"retention": {"runs": 2}})
        for node in fleet.nodes:
            wait_for(lambda node=node: gauge(node, "croncord_output_copies") == 2, what="deletion")
        later = fleet.wait_run(first.post("/api/v1/jobs/nightly/run")["id"])
        for node in fleet.nodes:
            wait_for(lambda node=node: newest_of_two(node) == later["id"], what="another deletion")

        for node in fleet.nodes:
            node.stop()
        fleet.start_cluster()
        assert b"rows=" in first.call("GET", f"/api/v1/runs/{later['id']}/log").body
        wait_for(lambda: newest_of_two(second) == later["id"], what="the deletion of replayed runs")
        assert len(found_lines(second)) == 2
        for node in fleet.nodes:
            assert "cannot write" not in node.log.read_text()
