"""A member becomes a worker, and a worker a member, when it is started with the other role."""

import pytest

from tests.support.nodes.fleet import Fleet, wait_for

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
        self.wait_output(run_id, self.nodes[0])
        return run_id, gate

    def output(self, run_id, node):
        answer = node.call("GET", f"/api/v1/runs/{run_id}/log?stale=allow")
        return answer.body.decode()

    def wait_output(self, run_id, node):
        wait_for(lambda: self.output(run_id, node) == "begun\n", what=f"the log at {node.name}")

    def wait_logged(self, words, times=1):
        wait_for(lambda: self.changing.log.read_text().count(words) >= times, what=words)


def test_a_member_becomes_a_worker_and_a_member_again(tmp_path):
    with FleetThatChanges(tmp_path) as fleet:
        member, changing = fleet.nodes[0], fleet.changing
        runs = []
        for role, voters, is_done in (
            ("worker", 2, lambda: fleet.role() == "worker"),
            ("voter", 3, lambda: changing.call("GET", "/readyz").status == 200),
        ):
            run_id, gate = fleet.start_run(f"before-{role}")
            fleet.restart_as(role)
            waits = (
                f"will become a {'worker' if role == 'worker' else 'Raft member'} when its active"
            )
            fleet.wait_logged(waits)
            changing.kill()
            changing.start()
            fleet.wait_logged(waits, times=2)
            gate.touch()
            run = fleet.wait_run(run_id)
            runs.append(run_id)
            assert (run["state"], run["attempt"], run["node"]) == ("succeeded", 1, "n3")
            wait_for(is_done, what=f"it to be a {role}")
            wait_for(lambda n=voters: member.get("/api/v1/cluster")["voters"] == n, what="voters")
            assert changing.is_alive
            run_id, gate = fleet.start_run(f"as-{role}")
            gate.touch()
            assert fleet.wait_run(run_id)["state"] == "succeeded"
            runs.append(run_id)
            for each in runs:
                for node in fleet.nodes[:2]:
                    fleet.wait_output(each, node)
        assert fleet.witness.read_text().split() == runs
        for each in runs:
            fleet.wait_output(each, changing)


def test_the_only_voter_stays_a_member_and_keeps_working(tmp_path):
    with FleetThatChanges(tmp_path, 1) as fleet:
        fleet.restart_as("worker")
        fleet.wait_logged(
            "this node cannot become a worker yet: n1 is the only voter in the cluster"
        )
        fleet.wait_ready()
        run_id, gate = fleet.start_run("hello")
        gate.touch()
        assert fleet.wait_run(run_id)["state"] == "succeeded"
