"""A waiting run on real nodes, through a leader failure."""

import pytest

from tests.support.nodes.fleet import Fleet

pytestmark = pytest.mark.cluster


def test_a_waiting_run_starts_once_after_a_failover(tmp_path):
    ready, dates = tmp_path / "ready", tmp_path / "dates"
    with Fleet(tmp_path) as fleet:
        leader, node, _ = fleet.leader_first()

        def add(name, script, **fields):
            job = {"name": name, "script": script, "target": {"nodes": [node.name]}}
            node.post("/api/v1/jobs", job | fields)
            return node.post(f"/api/v1/jobs/{name}/run", {"business_date": "2025-01-31"})["id"]

        fleet.wait_run(add("rates", "true"))
        failed = fleet.wait_run(add("load", f"test -e {ready}"))["id"]
        wait_for = [{"job": "load"}, {"job": "rates"}]
        report = add("report", f"echo $CRONCORD_BUSINESS_DATE >> {dates}", wait_for=wait_for)
        leader.kill()
        fleet.leader()
        assert node.get(f"/api/v1/runs/{report}")["wait"]["is_waiting"]
        ready.touch()
        node.post(f"/api/v1/runs/{failed}/rerun")
        assert fleet.wait_run(report)["state"] == "succeeded"
        assert dates.read_text() == "2025-01-31\n"
