"""Machines that only run jobs, as real processes beside three members."""

import hashlib
import time

import pytest
from fleet import Fleet, FleetNode, free_ports, wait_for

from croncord.errors import NodeRemoved

pytestmark = pytest.mark.cluster

ON_WORKERS = {"schedule": "@manual", "target": {"labels": {"kind": "worker"}}}
COUNT = """
for n in $(seq 1 {lines}); do echo "line $n"; sleep 0.1; done
echo "$CRONCORD_RUN_ID" >>{witness}
"""


class FleetWithWorker(Fleet):
    """Three members and a worker that came with a join token."""

    def __enter__(self):
        super().__enter__()
        wait_for(
            lambda: self.nodes[0].get("/api/v1/cluster")["level"]["agreed"] >= 2, 20, "level 2"
        )
        joins = [word for node in self.nodes for word in ("--join", node.url)]
        token_file = self.directory / "join-token"
        made = self.nodes[0].post("/api/v1/cluster/join-token", {"role": "worker"}, expect=(201,))
        assert "--role worker" in made["command"]
        token_file.write_text(made["token"])
        arguments = [*joins, "--join-token-file", str(token_file), "--role", "worker"]
        self.worker = FleetNode(self, "w1", *free_ports(2), [*arguments, "--label", "kind=worker"])
        self.worker.start()
        wait_for(lambda: self.view()["state"] == "up", 40, "the worker to be heard")
        return self

    def __exit__(self, *error):
        self.nodes.append(self.worker)
        super().__exit__(*error)

    def view(self):
        nodes = self.alive()[0].get("/api/v1/nodes")["items"]
        return next((node for node in nodes if node["name"] == "w1"), {"state": ""})

    def start_run(self, name, script, **fields):
        member = self.alive()[0]
        member.post("/api/v1/jobs", {"name": name, "script": script, **ON_WORKERS, **fields})
        return member.post(f"/api/v1/jobs/{name}/run")["id"]

    def output(self, run_id, node):
        return node.call("GET", f"/api/v1/runs/{run_id}/log?stale=allow").body.decode()

    def member_of_worker(self):
        """Return the member that the worker was connected to last."""
        told = [line for line in self.worker.log.read_text().splitlines() if "connected to" in line]
        return next(node for node in self.nodes if node.url in told[-1])


@pytest.fixture
def fleet(tmp_path):
    with FleetWithWorker(tmp_path) as running:
        yield running


def test_a_worker_runs_jobs_is_killed_in_and_is_removed_for_good(fleet):
    assert (fleet.view()["role"], fleet.view()["http"]) == ("worker", "")
    status = fleet.nodes[0].get("/api/v1/cluster")
    assert (status["voters"], status["health"]["verdict"]) == (3, "ok")

    run_id = fleet.start_run("hello", "echo hello; exit 3")
    run = fleet.wait_run(run_id)
    assert (run["state"], run["exit_code"], run["node"]) == ("failed", 3, "w1")
    for node in fleet.nodes:
        wait_for(lambda node=node: fleet.output(run_id, node) == "hello\n", 10, "its output")

    run_id = fleet.start_run("long", "echo begun; sleep 300")
    for node in fleet.nodes:
        wait_for(lambda node=node: fleet.output(run_id, node) == "begun\n", 10, "live output")
    fleet.nodes[1].post(f"/api/v1/runs/{run_id}/kill")
    run = fleet.wait_run(run_id, "killed")
    assert run["kill"]["confirmed_at"]

    fleet.nodes[2].call("DELETE", "/api/v1/nodes/w1")
    assert fleet.worker.process.wait(20) == NodeRemoved.exit_code
    assert "w1 was removed from the cluster" in fleet.worker.log.read_text()
    fleet.worker.start()
    assert fleet.worker.process.wait(20) == NodeRemoved.exit_code


def test_secrets_and_the_files_of_the_job_before_reach_a_worker(fleet):
    member = fleet.nodes[0]
    assert member.call("PUT", "/api/v1/secrets/KEY", {"value": "hidden"}).status == 200
    leave = (
        'printf %s "$KEY" | sha256sum; cd "$CRONCORD_FILES"; head -c 3000000 /dev/urandom >big; '
    )
    read = 'sha256sum <"$CRONCORD_UPSTREAM_FILES/leave/big"'
    jobs = (
        {"name": "leave", "script": leave + "sha256sum <big", "secrets": ["KEY"]},
        {"name": "read", "script": read, "after": [{"job": "leave"}]},
    )
    for job in jobs:
        member.post("/api/v1/jobs", {**job, **ON_WORKERS})
    run_id = member.post("/api/v1/jobs/leave/run")["id"]
    run = fleet.wait_run(run_id)
    assert (run["state"], run["files"]["count"]) == ("succeeded", 1)
    of_secret, of_file = fleet.output(run_id, member).splitlines()
    assert of_secret.split()[0] == hashlib.sha256(b"hidden").hexdigest()

    def following():
        rows = member.get("/api/v1/runs?job=read")["items"]
        return rows and rows[0]["id"]

    after = fleet.wait_run(wait_for(following, 30, "the job after it"))
    assert after["state"] == "succeeded"
    assert fleet.output(after["id"], member) == f"{of_file}\n"


def test_a_script_on_a_worker_outlives_its_member_and_its_daemon(fleet, tmp_path):
    witness = tmp_path / "witness"
    script = COUNT.format(lines=80, witness=witness)
    run_id = fleet.start_run("count", script)
    fleet.wait_run(run_id, "running")
    time.sleep(1)
    member = fleet.member_of_worker()
    member.kill()
    time.sleep(2)
    fleet.worker.kill()
    fleet.worker.start()
    run = fleet.wait_run(run_id, seconds=60)
    assert (run["state"], run["attempt"], run["node"]) == ("succeeded", 1, "w1")
    assert witness.read_text().split() == [run_id]
    whole = "".join(f"line {n}\n" for n in range(1, 81))
    member.start()
    wait_for(lambda: member.call("GET", "/readyz").status == 200, 40, "the member to be back")
    for node in fleet.nodes:
        wait_for(lambda node=node: fleet.output(run_id, node) == whole, 20, "the whole output")
