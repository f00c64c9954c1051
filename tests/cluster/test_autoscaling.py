"""An autoscaled pool of reserved, ephemeral workers beside a member that runs no jobs."""

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet, start_in_vain

pytestmark = pytest.mark.cluster


class Pool(GrowingFleet):
    """One member that runs no jobs."""

    def __init__(self, directory):
        Fleet.__init__(self, directory, 1, "--no-run-jobs")

    def states(self):
        return {it["name"]: it["state"] for it in self["n1"].get("/api/v1/nodes")["items"]}

    def runs(self):
        return self["n1"].get("/api/v1/runs?job=sweep&skipped=all&limit=500")["items"]

    def assert_is_healthy(self):
        health = self["n1"].get("/api/v1/cluster")["health"]
        troubles = {it["check"] for it in health["checks"] if it["verdict"] != "ok"}
        assert troubles.isdisjoint({"nodes", "jobs", "runs"}), health
        metrics = self["n1"].call("GET", "/metrics").body.decode().splitlines()
        assert not [it for it in metrics if it.startswith("croncord_node_up") and it.endswith(" 0")]


def test_workers_come_and_go_and_leave_nothing_behind(tmp_path):
    with Pool(tmp_path) as pool:
        member = pool["n1"]
        token = pool.make_token(
            reusable=True, ephemeral_seconds=2, name="web*", labels={"p": "a"}, only_for=["web"]
        )["token"]
        workers = [pool.machine(f"web{number}", "--role", "worker") for number in (1, 2, 3)]
        for worker in workers:
            pool.give(worker, token)
            worker.start()
        wait_for(lambda: list(pool.states().values()) == ["up"] * 4, what="three workers")
        job = {"script": "true", "schedule": "@manual", "target": {"every_node": True}}
        member.post("/api/v1/jobs", {**job, "name": "sweep", "tags": ["web"]})
        member.post("/api/v1/jobs", {**job, "name": "other"})

        refused = pool.wait_run(member.post("/api/v1/jobs/other/run")["id"])
        assert refused["detail"] == (
            "web1, web2, web3 are reserved for jobs tagged web; n1 is configured to run no jobs"
        )
        member.change("DELETE", "/api/v1/jobs/other")

        workers[2].kill()
        started = pool.command("job", "run", "sweep", "--wait")
        assert started.returncode == 0, started
        assert "succeeded on 2 of 2 nodes" in started.stdout + started.stderr
        pool.assert_is_healthy()

        assert workers[1].stop() == 0
        assert "web2" not in pool.states()
        wait_for(lambda: set(pool.states()) == {"n1", "web1"}, what="the deregistration of web3")
        pool.assert_is_healthy()

        for worker in workers[1:]:
            worker.start()
        wait_for(lambda: list(pool.states().values()) == ["up"] * 4, what="three workers again")
        assert pool.command("job", "run", "sweep", "--wait").returncode == 0
        ends = [(run["target"], run["reason"] or run["state"]) for run in pool.runs()]
        assert [end for end in ends if end[1] != "succeeded"] in ([], [("web3", "node_left")])
        assert sum(end[1] == "succeeded" for end in ends) == 5

        idle = pool.machine("web4", "--role", "worker", "--no-run-jobs")
        assert "workers only run jobs" in start_in_vain(idle)
