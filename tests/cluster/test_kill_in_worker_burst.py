"""Members are killed while real workers start runs and deliver their logs and results."""

import signal
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest

from tests.support.nodes.fleet import Fleet, FleetNode, free_ports, is_active, wait_for
from tests.support.script_probes import Gate

pytestmark = [pytest.mark.cluster, pytest.mark.full]

WORKERS = ("w1", "w2", "w3")
JOBS = 24


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    with Fleet(tmp_path_factory.mktemp("burst")) as running:
        member, token_file = running.nodes[0], running.directory / "join-token"
        wanted = {"role": "worker", "uses": len(WORKERS)}
        token_file.write_text(member.post("/api/v1/cluster/join-token", wanted)["token"])
        arguments = ["--join", member.url, "--join-token-file", str(token_file), "--role", "worker"]
        for name in WORKERS:
            FleetNode(running, name, *free_ports(2), arguments).start()

        def reporting():
            nodes = member.get("/api/v1/nodes")["items"]
            return {it["name"] for it in nodes if it["cpu_percent"] is not None}

        wait_for(lambda: reporting() >= {*WORKERS}, what="the workers")
        yield running


def schedule_burst(member, tag, script, gate):
    """Create jobs that are due together, once. Every other one waits for the gate."""
    jobs = [
        {
            "name": f"{tag}-{number}",
            "tags": [tag],
            "script": f"{script}\n{gate.wait if number % 2 else ''}\necho end\n",
            "target": {"nodes": [WORKERS[number % len(WORKERS)]]},
        }
        for number in range(JOBS)
    ]

    def is_saved_in_time():
        due = {"schedule": f"@at {datetime.now(UTC) + timedelta(seconds=4):%FT%TZ}"}
        return (
            member.call("POST", "/api/v1/jobs:apply", {"jobs": [it | due for it in jobs]}).status
            == 200
        )

    wait_for(is_saved_in_time, what="the jobs to be saved before they are due")
    return sorted(it["name"] for it in jobs)


def finished_runs(node, tag, count):
    runs = node.change("GET", f"/api/v1/runs?tag={tag}&limit=1000")["items"]
    return runs if sum(not is_active(it) for it in runs) >= count else None


@pytest.mark.parametrize(("tag", "killed"), [("leader", 1), ("all", 3)])
def test_each_run_starts_once_and_keeps_its_record_and_log(fleet, tmp_path, tag, killed):
    witness, gate = tmp_path / "witness", Gate(tmp_path / "gate")
    victims = fleet.leader_first()[:killed]
    jobs = schedule_burst(victims[0], tag, f"echo $CRONCORD_RUN_ID | tee -a {witness}", gate)
    wait_for(partial(finished_runs, victims[0], tag, 1), what="the first result")

    for node in victims:
        node.signal(signal.SIGKILL)
    gate.open()
    for node in victims:
        node.process.wait()
        node.start()

    for node in fleet.nodes:
        wait_for(node.is_ready, what=f"{node.name} to be ready")
    for node in fleet.nodes:
        runs = wait_for(partial(finished_runs, node, tag, JOBS), what="all results")
        assert sorted((it["job"], it["state"]) for it in runs) == [(it, "succeeded") for it in jobs]
        assert sorted(it["id"] for it in runs) == sorted(witness.read_text().split())
        for run in runs:
            log = node.call("GET", f"/api/v1/runs/{run['id']}/log").body.decode()
            assert log == f"{run['id']}\nend\n"
