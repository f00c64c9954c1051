"""Machines that only run jobs, as real processes beside three members."""

import hashlib
import random
import re
from functools import partial

import pytest

from croncord.errors import NodeRemoved
from tests.support.nodes.fleet import HANG_SECONDS, Fleet, FleetNode, free_ports, wait_for
from tests.support.script_probes import Gate

pytestmark = pytest.mark.cluster

ON_WORKERS = {"schedule": "@manual", "target": {"labels": {"kind": "worker"}}}
COUNT = """
n=0
while {gate.is_closed}; do echo "line $((++n))"; echo $n >>{counted}; sleep 0.1; done
echo "$CRONCORD_RUN_ID" >>{witness}
"""


class FleetWithWorker(Fleet):
    """Three members and a worker that came with a join token."""

    def start_cluster(self):
        super().start_cluster()
        joins = [word for node in self.nodes for word in ("--join", node.url)]
        token_file = self.directory / "join-token"
        made = self.nodes[0].post("/api/v1/cluster/join-token", {"role": "worker"}, expect=(201,))
        assert "--role worker" in made["command"]
        token_file.write_text(made["token"])
        arguments = [*joins, "--join-token-file", str(token_file), "--role", "worker"]
        self.worker = FleetNode(self, "w1", *free_ports(2), [*arguments, "--label", "kind=worker"])
        self.worker.start()
        wait_for(lambda: self.view()["state"] == "up", what="the worker to be heard")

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
        return next(node for node in self.nodes if node.url == self.connections()[-1])

    def connections(self):
        """Return the URL of each member that the worker has connected to, oldest first."""
        return re.findall(r"(?<!not )connected to (http://[\d.:]+)", self.worker.log.read_text())


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    with FleetWithWorker(tmp_path_factory.mktemp("workers")) as running:
        yield running


@pytest.fixture
def own_fleet(tmp_path):
    with FleetWithWorker(tmp_path) as running:
        yield running


def test_a_worker_runs_jobs_is_killed_in_and_is_removed_permanently(own_fleet):
    fleet = own_fleet
    assert (fleet.view()["role"], fleet.view()["http"]) == ("worker", "")
    status = partial(fleet.nodes[0].get, "/api/v1/cluster")
    assert status()["voters"] == 3
    wait_for(lambda: status()["health"]["verdict"] == "ok", what="a healthy cluster")

    run_id = fleet.start_run("hello", "echo hello; exit 3")
    run = fleet.wait_run(run_id)
    assert (run["state"], run["exit_code"], run["node"]) == ("failed", 3, "w1")
    for node in fleet.nodes:
        wait_for(lambda node=node: fleet.output(run_id, node) == "hello\n", what="its output")

    run_id = fleet.start_run("long", "echo begun; sleep 3600")
    for node in fleet.nodes:
        wait_for(lambda node=node: fleet.output(run_id, node) == "begun\n", what="live output")
    fleet.nodes[1].post(f"/api/v1/runs/{run_id}/kill")
    run = fleet.wait_run(run_id, "killed")
    assert run["kill"]["confirmed_at"]

    fleet.nodes[2].change("DELETE", "/api/v1/nodes/w1")
    assert fleet.worker.process.wait(HANG_SECONDS) == NodeRemoved.exit_code
    assert "w1 was removed from the cluster" in fleet.worker.log.read_text()
    fleet.worker.start()
    assert fleet.worker.process.wait(HANG_SECONDS) == NodeRemoved.exit_code


def test_secrets_and_the_files_of_the_job_before_reach_a_worker(fleet, tmp_path):
    member = fleet.nodes[0]
    member.change("PUT", "/api/v1/secrets/KEY", {"value": "hidden"}, expect=(200,))
    source = tmp_path / "source"
    source.write_bytes(random.Random(1).randbytes(3_000_000))
    leave = f'printf %s "$KEY" | sha256sum; cd "$CRONCORD_FILES"; cp {source} big; '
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

    after = fleet.wait_run(wait_for(following, what="the job after it"))
    assert after["state"] == "succeeded"
    assert fleet.output(after["id"], member) == f"{of_file}\n"


def test_a_script_on_a_worker_outlives_its_member_and_its_daemon(fleet, tmp_path):
    witness, counted, gate = tmp_path / "witness", tmp_path / "counted", Gate(tmp_path / "gate")
    counted.touch()

    def printed():
        return len(counted.read_text().split())

    def wait_more_lines():
        wanted = printed() + 10
        wait_for(lambda: printed() >= wanted, what="the script to print more")

    run_id = fleet.start_run("count", COUNT.format(gate=gate, counted=counted, witness=witness))
    fleet.wait_run(run_id, "running")
    wait_more_lines()
    member = fleet.member_of_worker()
    member.kill()
    wait_for(lambda: fleet.member_of_worker() is not member, what="the worker to use another")
    wait_more_lines()
    fleet.worker.kill()
    connections = len(fleet.connections())
    fleet.worker.start()
    wait_for(
        lambda: len(fleet.connections()) > connections,
        what="the restarted worker to connect",
    )
    wait_more_lines()
    gate.open()
    run = fleet.wait_run(run_id)
    assert (run["state"], run["attempt"], run["node"]) == ("succeeded", 1, "w1")
    assert witness.read_text().split() == [run_id]
    whole = "".join(f"line {n}\n" for n in range(1, printed() + 1))
    member.start()
    wait_for(member.is_ready, what="the member to be back")
    for node in fleet.nodes:
        wait_for(lambda node=node: fleet.output(run_id, node) == whole, what="the whole output")


def test_a_worker_waits_until_a_file_stops_growing_and_takes_each_file_once(fleet, tmp_path):
    member, witness = fleet.followers()[0], tmp_path / "witness"
    first, second = tmp_path / "a $(b) [1].csv", tmp_path / "zoë.csv"
    first.write_text("x")
    job = {
        "name": "inbox",
        "script": f'echo "$CRONCORD_BUSINESS_DATE $(wc -c "$CRONCORD_FILE")" >> {witness}',
        "schedule": "@after-end 1s",
        "wait_for": [{"file": f"{tmp_path}/*.csv", "new": True, "steady_seconds": 2}],
    }
    member.post("/api/v1/jobs", ON_WORKERS | job)

    def runs(state):
        return member.get(f"/api/v1/runs?job=inbox&state={state}")["items"]

    def statuses():
        views = [member.get(f"/api/v1/runs/{it['id']}") for it in runs("pending")]
        return [it["wait"]["conditions"][0]["status"] for it in views]

    def is_seen_growing():
        with first.open("a") as file:
            file.write("x")
        return statuses() == ["w1: still growing"]

    wait_for(is_seen_growing, what="the worker to see the file grow")
    second.write_text("xy")
    wait_for(lambda: statuses() == ["w1: no new file"], what="both files to be processed")
    newer, older = runs("succeeded")
    assert (older["node"], newer["node"]) == ("w1", "w1")
    assert witness.read_text().splitlines() == [
        f"{older['business_date']} {first.stat().st_size} {first}",
        f"{newer['business_date']} 2 {second}",
    ]
    member.change("DELETE", "/api/v1/jobs/inbox?kill=true")


def waits_of(member, job):
    """Return the wait of each pending run of a job."""
    return [it["wait"] for it in member.get(f"/api/v1/runs?job={job}&state=pending")["items"]]


def test_a_file_that_is_sent_again_during_a_wait_for_a_lock_is_read_whole(fleet, tmp_path):
    member, gate = fleet.followers()[0], Gate(tmp_path / "gate")
    file, witness, nodes = tmp_path / "orders.csv", tmp_path / "witness", (member.name, "w1")
    holder = fleet.start_run("holder", gate.wait, locks=["db"])
    fleet.wait_run(holder, "running")
    file.write_text("1\n" * 10)
    for node in nodes:
        fleet.start_run(
            f"load-{node}",
            f'echo $CRONCORD_NODE $(wc -l <"$CRONCORD_FILE") >>{witness}',
            target={"nodes": [node]},
            locks=["db"],
            wait_for=[{"file": str(file), "steady_seconds": 2, "new": True}],
        )

    def are_waiting():
        return [it["is_waiting"] for node in nodes for it in waits_of(member, f"load-{node}")]

    def wait_again_during_the_upload():
        file.write_text("1\n" * 5)
        gate.open()
        return witness.exists() or are_waiting() == [True, True]

    wait_for(lambda: are_waiting() == [False, False], what="both runs to queue for the lock")
    wait_for(wait_again_during_the_upload, what="both runs to wait again")
    file.write_text("1\n" * 10)
    wait_for(lambda: witness.exists() and witness.read_text().count("\n") == 2, what="both runs")
    assert sorted(witness.read_text().splitlines()) == [f"{node} 10" for node in nodes]


def test_one_file_starts_one_of_the_runs_that_wait_for_it(fleet, tmp_path):
    member, policies = fleet.followers()[0], ("skip", "allow")
    for overlap in policies:
        job = {
            "name": f"poll-{overlap}",
            "schedule": "* * * * * *",
            "overlap": overlap,
            "script": f'cat "$CRONCORD_FILE" | wc -l >>{tmp_path}/{overlap}; rm -f "$CRONCORD_FILE"',
            "wait_for": [{"file": f"{tmp_path}/{overlap}-*", "min_bytes": 1, "steady_seconds": 0}],
        }
        member.post("/api/v1/jobs", ON_WORKERS | job)
    for overlap in policies:
        name, file = f"poll-{overlap}", tmp_path / f"{overlap}-1"
        wait_for(lambda name=name: len(waits_of(member, name)) > 2, what="three waiting runs")
        member.change("PATCH", f"/api/v1/jobs/{name}", {"schedule": "@manual"})
        file.write_text("x\n")

    def has_settled(overlap):
        runs = member.get(f"/api/v1/runs?job=poll-{overlap}")["items"]
        active = [it for it in runs if it["state"] in ("pending", "running")]
        return len(active) < len(runs) and all(it["wait"]["is_waiting"] for it in active)

    for overlap in policies:
        wait_for(partial(has_settled, overlap), what="the other runs to wait again")
        assert (tmp_path / overlap).read_text() == "1\n"
        member.change("DELETE", f"/api/v1/jobs/poll-{overlap}?kill=true")
