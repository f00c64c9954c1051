"""Workers of release 0.3 exchange the cluster secret for keys, while processes are killed."""

import signal
from datetime import UTC, datetime

import pytest

from tests.support.nodes.fleet import HANG_SECONDS, Fleet, FleetNode, free_ports, wait_for
from tests.support.nodes.node_files import files_with
from tests.support.releases import release_at
from tests.support.script_probes import EverySecond

pytestmark = pytest.mark.cluster

DIES_WITH_NEW_KEY = """
import os, croncord.__main__
from croncord.daemon.data_dir import DataDir
store = DataDir.store_worker_key
DataDir.store_worker_key = lambda *given: (store(*given), os.kill(os.getpid(), 9))
raise SystemExit(croncord.__main__.main())
"""
FIRST_LEADER_DIES = """
import os, croncord.__main__
from croncord.scheduler.dispatcher import Dispatcher
applied = Dispatcher._on_applied
def on_applied(self, index, command, outcome):
    if type(command).__name__ == "IssueWorkerKey" and self._replica.status().role == "leader":
        if not os.path.exists({marker!r}):
            os.mkdir({marker!r})
            os.kill(os.getpid(), 9)
    applied(self, index, command, outcome)
Dispatcher._on_applied = on_applied
raise SystemExit(croncord.__main__.main())
"""


def test_an_upgrade_takes_the_secret_from_workers_and_repeats_no_run(tmp_path):
    fleet, release = Fleet(tmp_path), release_at(3)
    for node in fleet.nodes:
        node.release = release
    with fleet:
        token = fleet.nodes[0].post("/api/v1/cluster/join-token", {"role": "worker", "uses": 2})
        (tmp_path / "join-token").write_text(token["token"])
        arguments = [
            "--join",
            fleet.nodes[0].url,
            "--join-token-file",
            str(tmp_path / "join-token"),
        ]
        arguments += ["--role", "worker", "--label", "pool=w"]
        workers = [FleetNode(fleet, name, *free_ports(2), arguments) for name in ("w1", "w2")]

        def wait_until_all(field, value):
            def is_true():
                nodes = fleet.alive()[0].get("/api/v1/nodes")["items"]
                return [it[field] for it in nodes if it["role"] == "worker"] == [value, value]

            wait_for(is_true, what=f"the workers' {field} to be {value}")

        for worker in workers:
            worker.release = release
            worker.start()
        wait_until_all("state", "up")
        assert all((it.data_dir / "cluster.secret").exists() for it in workers)
        fleet.nodes[0].change("PUT", "/api/v1/secrets/DB", {"value": "a password"})
        on_workers = {"target": {"labels": {"pool": "w"}}, "secrets": ["DB"]}
        ticks = EverySecond(fleet, condition='[ "$DB" = "a password" ]', **on_workers)

        leader_dies = FIRST_LEADER_DIES.format(marker=str(tmp_path / "killed"))
        programs = {"w1": ("-c", DIES_WITH_NEW_KEY), "w2": FleetNode.PROGRAM}
        for node in (*workers, *fleet.nodes):
            assert node.stop() == 0
        for node in (*workers, *fleet.nodes):
            node.release = None
            node.PROGRAM = programs.get(node.name, ("-c", leader_dies))
            node.start()

        assert workers[0].process.wait(HANG_SECONDS) == -signal.SIGKILL
        workers[0].PROGRAM = FleetNode.PROGRAM
        workers[0].start()
        wait_for(lambda: len(fleet.alive()) == 2, what="the leader to be killed")
        fleet.start_nodes()
        for member in fleet.nodes:
            wait_for(member.is_ready, what=f"{member.name} to be ready")
        wait_until_all("credential", "key")
        wait_until_all("has_cluster_secret", False)
        ticks.wait_runs(3, after=datetime.now(UTC))
        assert len(ticks.times()) == len(set(ticks.times()))
        secret = (tmp_path / "secret").read_bytes()
        assert files_with(secret, *(it.data_dir for it in workers)) == []
