"""After 200 days, the last runs and an open failure are on every member, also after a restore."""

import os
import shutil

import pytest

from tests.cluster.test_backup_and_restore import command, output
from tests.cluster.test_logs_retention import LOUD, create, gauge, rows, run
from tests.support.nodes.fake_clocks import SleepyMachine
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.tuned_nodes import tuned

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


class AgingFleet(Fleet):
    def __init__(self, directory):
        super().__init__(directory)
        self.machine = SleepyMachine(directory)
        self.running(tuned({"logs.retention.PASS_SECONDS": 1.0}))

    def start_nodes(self):
        for node in self.nodes:
            if not node.is_alive:
                node.start(environment=os.environ | self.machine.environment)

    def wipe(self, *nodes):
        for node in nodes:
            node.kill()
            shutil.rmtree(node.data_dir)


def fill_and_age(fleet):
    """Return the IDs of the runs that must stay, newest first."""
    node = fleet["n1"]
    parameters = [{"name": "CODE", "default": "0"}]
    create(node, "rare", 'seq 5000; exit "$CODE"\n', parameters=parameters)
    create(node, "loud", LOUD, retention={"days": 100})
    failed = fleet.wait_run(node.post("/api/v1/jobs/rare/run", {"parameters": {"CODE": "1"}})["id"])
    later = [run(fleet, "rare")["id"] for _ in range(7)]
    run(fleet, "loud")
    fleet.machine.sleep(200 * 86400)
    return [*later[:1:-1], failed["id"]]


def check(node, staying):
    wait_for(node.is_ready, what=node.name)
    wait_for(lambda: rows(node, "rare") == staying and not rows(node, "loud"), what="retention")
    wait_for(lambda: gauge(node, "croncord_output_copies") == 6, what="copies")
    wait_for(lambda: node.get("/api/v1/runs?job=rare")["retention"], what="the notice")
    assert all(output(node, it).endswith(b"5000\n") for it in staying)
    assert "missing on all nodes" not in node.log.read_text()


def test_exempt_runs_reach_a_wiped_member_and_a_restored_cluster(tmp_path):
    with AgingFleet(tmp_path) as fleet:
        staying, first, file = fill_and_age(fleet), fleet["n1"], str(tmp_path / "backup")
        for node in fleet.nodes:
            check(node, staying)
        assert "retention.days is 100" in command(fleet, "job", "logs", "loud").stderr
        assert "logs were deleted" in command(fleet, "run", "show", "loud").stdout
        assert "retention.days is 90" in command(fleet, "job", "history", "rare").stderr
        assert "retention.days" in command(fleet, "run", "search", "absent!").stderr

        fleet.wipe(fleet["n3"])
        fleet.start_nodes()
        check(fleet["n3"], staying)

        assert command(fleet, "cluster", "backup", "--output", file).returncode == 0
        fleet.wipe(*fleet.nodes)
        restored = command(
            fleet,
            *["cluster", "restore", file, "--data-dir", str(first.data_dir), "--name", "n1"],
            *["--http", first.url.rpartition("/")[2], "--raft", first.raft, *first._arguments],
        )
        assert restored.returncode == 0, restored.stderr
        fleet.start_nodes()
        for node in fleet.nodes:
            check(node, staying)

        first.change("PUT", "/api/v1/cluster/retention", {"days": 150})
        wait_for(lambda: not any(rows(it, "rare") for it in fleet.nodes), what="the deletion")
