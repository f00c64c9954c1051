"""A job that is moved off a killed node runs on its new node at once."""

import pytest

from tests.support.nodes.fleet import TOKEN, run_cli, wait_for

pytestmark = [pytest.mark.cluster, pytest.mark.full]


def test_a_job_is_moved_off_a_killed_node(own_fleet):
    leader, dead, spare = own_fleet.leader_first()

    def croncord(*words):
        result = run_cli("--url", leader.url, "--token", TOKEN, *words)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def runs(state):
        return leader.get(f"/api/v1/runs?job=sync&state={state}")["items"]

    dead.kill()
    job = {"name": "sync", "script": "true", "target": {"nodes": [dead.name]}}
    leader.post("/api/v1/jobs", {**job, "schedule": "@every 2s"})
    wait_for(lambda: "has been down" in croncord("job", "why", "sync"), what="the outage")
    stranded = min(it["id"] for it in wait_for(lambda: runs("pending"), what="a pending run"))

    croncord("job", "edit", "sync", "--node", spare.name)
    run = own_fleet.wait_run(stranded, "succeeded")
    assert (run["node"], run["job_version"]) == (spare.name, 2)
    wait_for(lambda: len(runs("succeeded")) > 1, what="the next scheduled run")
    assert "down" not in croncord("job", "why", "sync")
    croncord("job", "run", "sync", "--env", "BY_HAND=1", "--wait")
    assert {it["node"] for it in runs("succeeded")} == {spare.name}
