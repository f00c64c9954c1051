"""A member becomes a worker, and a worker a member, when it is started with the other role."""

import time

import pytest
from fleet import Fleet, wait_for

pytestmark = pytest.mark.cluster

SCRIPT = "echo begun; while [ ! -e {gate} ]; do sleep 0.1; done; echo $CRONCORD_RUN_ID >>{witness}"


class FleetThatChanges(Fleet):
    """Members, of which the last one changes its role."""

    def __init__(self, directory, count=3):
        super().__init__(directory, count)
        self.changing = self.nodes[-1]
        self.witness = directory / "witness"
        self._common = self.changing._arguments

    def restart_as(self, role):
        self.changing.stop()
        self.changing._arguments = [*self._common, "--role", role]
        self.changing.start()

    def role(self):
        nodes = self.nodes[0].get("/api/v1/nodes")["items"]
        return next(node["role"] for node in nodes if node["name"] == self.changing.name)

    def start_run(self, name):
        """Start a script there that ends when its gate is opened; returns its run and the gate."""
        gate = self.directory / f"{name}.gate"
        script = SCRIPT.format(gate=gate, witness=self.witness)
        target = {"nodes": [self.changing.name]}
        self.nodes[0].post(
            "/api/v1/jobs",
            {"name": name, "script": script, "schedule": "@manual", "target": target},
        )
        run_id = self.nodes[0].post(f"/api/v1/jobs/{name}/run")["id"]
        self.wait_run(run_id, "running")
        wait_for(lambda: self.output(run_id) == "begun\n", 20, "its first line")
        return run_id, gate

    def output(self, run_id, node=None):
        answer = (node or self.nodes[0]).call("GET", f"/api/v1/runs/{run_id}/log?stale=allow")
        return answer.body.decode()

    def told(self, words):
        wait_for(lambda: words in self.changing.log.read_text(), 60, words)


def test_a_member_becomes_a_worker_and_a_member_again(tmp_path):
    with FleetThatChanges(tmp_path) as fleet:
        member, changing = fleet.nodes[0], fleet.changing
        wait_for(lambda: member.get("/api/v1/cluster")["level"]["agreed"] >= 2, 20, "level 2")
        runs = []
        for role, voters, is_done in (
            ("worker", 2, lambda: fleet.role() == "worker"),
            ("voter", 3, lambda: changing.call("GET", "/readyz").status == 200),
        ):
            run_id, gate = fleet.start_run(f"before-{role}")
            fleet.restart_as(role)
            fleet.told(f"becomes a {'worker' if role == 'worker' else 'member'} when those")
            changing.kill()
            changing.start()
            time.sleep(2)
            gate.touch()
            run = fleet.wait_run(run_id, seconds=60)
            runs.append(run_id)
            assert (run["state"], run["attempt"], run["node"]) == ("succeeded", 1, "n3")
            wait_for(is_done, 90, f"it to be a {role}")
            wait_for(lambda n=voters: member.get("/api/v1/cluster")["voters"] == n, 60, "voters")
            assert changing.is_alive
            run_id, gate = fleet.start_run(f"as-{role}")
            gate.touch()
            assert fleet.wait_run(run_id)["state"] == "succeeded"
            runs.append(run_id)
            for each in runs:
                for node in fleet.nodes[:2]:
                    assert fleet.output(each, node) == "begun\n"
        assert fleet.witness.read_text().split() == runs
        for each in runs:
            assert fleet.output(each, changing) == "begun\n"


def test_the_only_voter_stays_a_member_and_goes_on_working(tmp_path):
    with FleetThatChanges(tmp_path, 1) as fleet:
        fleet.restart_as("worker")
        fleet.told("this node is no worker yet: n1 is the only node that votes")
        fleet.wait_ready()
        run_id, gate = fleet.start_run("hello")
        gate.touch()
        assert fleet.wait_run(run_id)["state"] == "succeeded"
