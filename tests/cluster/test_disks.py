"""Disks of real nodes: one that went back in time, one that takes no writes."""

import os
import shutil

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.tuned_nodes import STEADY, tuned
from tests.support.system.faulty_disk import FaultyDisk

pytestmark = pytest.mark.cluster


def add_jobs(node, prefix, count):
    for number in range(count):
        job = {"name": f"{prefix}{number}", "schedule": "0 4 * * *", "script": "true\n"}
        node.post("/api/v1/jobs", job)


def is_told(node, sentence):
    """Whether the first sentence about the cluster says so."""
    return sentence in node.get("/api/v1/cluster?stale=allow")["health"]["detail"]


def test_a_node_with_an_older_copy_of_its_disk_is_reported_catches_up_and_counts_again(tmp_path):
    with Fleet(tmp_path).running(tuned(STEADY)) as fleet:
        leader, restored, other = fleet.leader_first()
        add_jobs(leader, "early", 3)
        restored.stop()
        copy = tmp_path / "copy"
        shutil.copytree(restored.data_dir, copy, ignore=shutil.ignore_patterns("*.sock"))
        restored.start()
        fleet.wait_ready()
        add_jobs(leader, "late", 10)
        restored.get("/api/v1/jobs/late9")  # it has acknowledged what it is about to lose
        restored.stop()
        shutil.rmtree(restored.data_dir)
        copy.rename(restored.data_dir)
        restored.start()

        told = f"{restored.name}: the node's data was rolled back"
        wait_for(lambda: is_told(leader, told), what="the leader to tell of it")
        fleet.wait_ready()
        wait_for(lambda: is_told(restored, told), what="the node itself to tell of it")
        assert fleet.leader() is leader
        names = {job["name"] for job in restored.get("/api/v1/jobs?limit=100")["items"]}
        assert {"early2", "late0", "late9"} <= names

        other.kill()  # now everything depends on the restored one
        add_jobs(leader, "last", 1)


def test_a_node_reports_an_unwritable_disk_and_continues_when_it_is_writable_again(tmp_path):
    disk = FaultyDisk(tmp_path)
    with Fleet(tmp_path) as fleet:
        leader, full, _ = fleet.leader_first()
        full.stop()
        full.start(environment=os.environ | disk.environment)
        fleet.wait_ready()
        disk.ask("full", f"{full.name}/raft")
        add_jobs(leader, "while", 3)
        told = f"{full.name}: cannot write the Raft journal to disk"
        wait_for(lambda: is_told(leader, told), what="the leader to tell of it")
        error = "Cannot write the Raft journal in"
        wait_for(lambda: is_told(full, error), what="the node itself to report it")
        assert error in full.call("GET", "/readyz").json()["reason"]
        disk.mend("full")
        fleet.wait_ready()
        wait_for(lambda: not is_told(leader, told), what="the leader to tell no more of it")
        assert "while2" in {job["name"] for job in full.get("/api/v1/jobs")["items"]}
