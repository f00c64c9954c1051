"""Wiped and restored first nodes, swapped addresses and longer peer lists, on real processes."""

import contextlib
import json
import shutil
import signal
from datetime import UTC, datetime

import pytest

from tests.support.nodes.fleet import FleetNode, free_ports, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet, wipe
from tests.support.releases import releases
from tests.support.script_probes import EverySecond

pytestmark = pytest.mark.cluster


def fleet_with_secret(directory, release=None):
    fleet = GrowingFleet(directory)
    fleet["n1"]._arguments += ["--secret-file", str(directory / "secret")]
    fleet["n1"].release = release
    return fleet


def grow_to_three(fleet):
    for name in ("n2", "n3"):
        node = fleet.machine(name)
        node.release = fleet["n1"].release
        fleet.give(node, fleet.make_token()["token"])
        fleet.take(node)
    fleet.wait_voters("n1", "n2", "n3")


def create_job(node, name):
    node.post("/api/v1/jobs", {"name": name, "schedule": "@manual", "script": "true"})


def jobs_of(node):
    return {job["name"] for job in node.get("/api/v1/jobs")["items"]}


def cluster_of(node):
    return node.get("/api/v1/cluster?stale=allow")


def doctor(fleet, node):
    result = fleet.command("doctor", "--json", "--url", node.url)
    checks = [it for it in json.loads(result.stdout) if it["verdict"] == "bad"]
    assert result.returncode == bool(checks)
    return " ".join(f"{it['message']}. {it['advice']}" for it in checks)


def wait_consistent(fleet):
    def verdicts(node):
        return [it["verdict"] for it in node.get("/api/v1/cluster/consistency")["items"]]

    fleet.wait_ready()
    wait_for(lambda: all(verdicts(it) == ["ok"] for it in fleet.nodes), what="equal digests")


@contextlib.contextmanager
def first_node_alone(fleet, disk=None):
    """Restart n1 with an empty disk or that one. The others reach it only after the block."""
    first = fleet["n1"]
    first.stop()
    wipe(first)
    if disk:
        shutil.copytree(disk, first.data_dir)
    others = fleet.leader_first()
    for node in others:
        node.is_ready()  # a pause during the last API read would use up the node's read budget
        node.signal(signal.SIGSTOP)
    first.start()
    wait_for(first.is_ready, what="n1 to run alone")
    yield first
    for node in others:
        node.signal(signal.SIGCONT)


def restart_empty(node):
    node.stop()
    wipe(node)
    node.start()


def test_a_wiped_or_restored_first_node_never_merges_with_its_cluster(tmp_path):
    with fleet_with_secret(tmp_path) as fleet:
        first = fleet["n1"]
        create_job(first, "old")
        first.stop()
        shutil.copytree(first.data_dir, tmp_path / "first-disk")
        fleet.start_cluster()
        grow_to_three(fleet)
        ticks = EverySecond(fleet)
        for disk in (tmp_path / "first-disk", None):
            with first_node_alone(fleet, disk):
                create_job(first, "new")
                fleet.wait_run(first.post("/api/v1/jobs/new/run")["id"], node=first)
            wait_for(lambda: not first.is_ready(), what="n1 to stop its own cluster")
            assert b"separate single-node cluster" in first.call("GET", "/readyz").body
            ticks.wait_runs(3, after=datetime.now(UTC))
            assert jobs_of(fleet["n2"]) == {"old", "tick"}
            assert "tick" not in jobs_of(first)
        refused = first.call("DELETE", "/api/v1/jobs/new")
        assert (refused.status, b"separate single-node cluster" in refused.body) == (503, True)
        assert "On n1, save any jobs" in doctor(fleet, first)
        assert "On n1, save any jobs" in doctor(fleet, fleet["n2"])
        assert "new" in fleet.command("job", "export", "--url", first.url).stdout

        with first_node_alone(fleet):
            pass  # without changes of its own, it rejoins by itself
        wait_consistent(fleet)
        fleet.wait_voters("n1", "n2", "n3")
        assert jobs_of(first) == {"old", "tick"}
        assert len(list(first.data_dir.glob("replaced-*/raft"))) == 1
        runs = fleet["n2"].get("/api/v1/runs?limit=500")["items"]
        assert {run["job"] for run in runs} == {"tick"}
        assert len(set(ticks.times())) == len(ticks.times())


def test_a_wiped_first_node_with_a_new_secret_warns_until_it_joins(tmp_path):
    with GrowingFleet(tmp_path) as fleet:
        first = fleet["n1"]
        create_job(first, "old")
        fleet.grow("n2")
        fleet.grow("n3")
        fleet.wait_voters("n1", "n2", "n3")
        restart_empty(first)
        wait_for(first.is_ready, what="n1 to run alone")
        wait_for(lambda: "keeps connecting" in str(cluster_of(first)["health"]), what="the warning")
        assert cluster_of(first)["health"]["verdict"] == "warning"
        assert "127.0.0.1 keeps connecting" in fleet.command("doctor", "--url", first.url).stdout
        assert "127.0.0.1 keeps connecting" in first.log.read_text()
        report = f"n1 ({first.raft}) has a different cluster secret"
        wait_for(lambda: report in doctor(fleet, fleet["n2"]), what="n2 to report n1")

        first.stop()
        wipe(first)
        replacement = fleet.machine("n1")
        fleet.give(replacement, fleet.make_token(name="n1")["token"])
        fleet.take(replacement)
        wait_consistent(fleet)
        assert jobs_of(replacement) == {"old"}


def test_a_wiped_first_node_reports_its_cluster_although_that_has_no_leader(tmp_path):
    with fleet_with_secret(tmp_path) as fleet:
        first, second = fleet["n1"], fleet.grow("n2")
        fleet.wait_voters("n1", "n2")
        first.stop()
        wait_for(lambda: cluster_of(second)["leader"] is None, what="n2 to have no leader")
        wipe(first)
        first.start()
        wait_for(first.is_ready, what="n1 to run alone")
        wait_for(lambda: "same secret: n2" in doctor(fleet, first), what="n1 to report n2")
        wait_for(lambda: "n1 has cluster ID" in doctor(fleet, second), what="n2 to report n1")
        wait_for(
            lambda: [node["state"] for node in cluster_of(second)["nodes"]] == ["down", "up"],
            what="n2 to list n1 as down",
        )
        assert "first run `croncord cluster recover`" in doctor(fleet, second)


def test_an_empty_first_node_rejoins_a_cluster_of_the_previous_release(tmp_path):
    release = releases()[-1]
    with fleet_with_secret(tmp_path, release) as fleet:
        grow_to_three(fleet)
        create_job(fleet["n1"], "old")
        fleet["n1"].release = None
        with first_node_alone(fleet) as first:
            wait_for(lambda: cluster_of(first)["level"]["agreed"] > release.level)
        fleet.wait_ready()
        assert [jobs_of(node) for node in fleet.nodes] == [{"old"}] * 3


def use_peer_list(fleet):
    peers = [f"--peer={node.name}={node.raft},{node.url}" for node in fleet.nodes]
    for node in fleet.nodes:
        node._arguments = ["--secret-file", str(fleet.directory / "secret"), *peers]


def test_one_peer_list_founds_extends_and_repairs_a_cluster(tmp_path):
    fleet = GrowingFleet(tmp_path)
    use_peer_list(fleet)
    with fleet:
        create_job(fleet["n1"], "old")
        for names in (("n2", "n3"), ("n4", "n5")):
            fleet.nodes += [FleetNode(fleet, name, *free_ports(2), []) for name in names]
            use_peer_list(fleet)
            fleet.start_cluster()
            fleet.wait_voters(*(node.name for node in fleet.nodes))

        fleet["n5"].stop()
        assert fleet.command("node", "remove", "n5", "--force").returncode == 0
        wipe(fleet["n5"])
        fleet.start_cluster()
        restart_empty(fleet["n1"])
        fleet.wait_ready()

        one, other = fleet["n2"], fleet["n3"]
        one.stop()
        other.stop()
        one.url, one.raft, other.url, other.raft = other.url, other.raft, one.url, one.raft
        use_peer_list(fleet)
        fleet.start_cluster()
        wait_consistent(fleet)
        fleet.wait_voters("n1", "n2", "n3", "n4", "n5")
        assert [jobs_of(node) for node in fleet.nodes] == [{"old"}] * 5
