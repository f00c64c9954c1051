"""Clusters from below feature level 7 are converted when a majority of their members is upgraded."""

import itertools
import json
import os
import subprocess
import sys
import threading
import time
from contextlib import suppress

import psutil
import pytest

from croncord.domain.feature_level import LEVEL
from tests.cluster.test_rejoin_command import offline
from tests.cluster.test_worker_upgrade import Job, level_of, wait_until_up
from tests.plugins.selection import sweep
from tests.recording.node_of_release import SMALL_SNAPSHOTS
from tests.support.nodes.fleet import HANG_SECONDS, Fleet, FleetNode, free_ports, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet
from tests.support.nodes.mixed_fleet import check_states
from tests.support.nodes.tls_fleet import arguments_of, init_tls
from tests.support.releases import release_at, releases
from tests.support.script_probes import EverySecond
from tests.support.servers.notify_socket import NotifySocket

pytestmark = pytest.mark.cluster

*OLD, LATEST = releases()
WITHOUT_CONVERTER = """
import croncord.__main__, croncord.upgrades.old_log
croncord.upgrades.old_log.ARCHIVE = "/nonexistent/converter"
raise SystemExit(croncord.__main__.main())
"""


def old_fleet(directory, release, count=3):
    fleet = Fleet(directory, count)
    for node in fleet.nodes:
        node.release = release
    return fleet


def upgrade(node, **options):
    node.release = None
    node.PROGRAM = FleetNode.PROGRAM
    node.start(**options)


def add_job(node, name):
    node.post("/api/v1/jobs", {"name": name, "script": "echo done"})


def job_names(node):
    return {it["name"] for it in node.get("/api/v1/jobs?limit=500")["items"]}


def reason_of(node):
    """Return why a node is not ready; empty if it is."""
    return node.call("GET", "/readyz").json().get("reason", "")


def wait_until_waiting(node):
    wait_for(lambda: "below feature level 7" in reason_of(node), what=f"{node.name} to wait")


def kill_during_writes(nodes):
    """Kill the nodes while jobs are being created. Return the names that they have confirmed."""
    confirmed = set()

    def write():
        with suppress(OSError):
            for name in (f"job-{number}" for number in itertools.count()):
                body = {"name": name, "script": "true"}
                if nodes[0].call("POST", "/api/v1/jobs", body).status == 201:
                    confirmed.add(name)

    writer = threading.Thread(target=write)
    writer.start()
    wait_for(lambda: len(confirmed) >= 30, what="the writes")
    for node in nodes:
        node.kill()
    writer.join(HANG_SECONDS)
    return confirmed


def check_is_whole(fleet, names, run_id):
    for node in fleet.nodes:
        assert names <= job_names(node)
        assert node.call("GET", f"/api/v1/runs/{run_id}/log").body == b"done\n"
    node = fleet.nodes[0]
    assert level_of(node) == LEVEL
    assert fleet.wait_run(node.post("/api/v1/jobs/first/run")["id"])["state"] == "succeeded"
    wait_for(lambda: node.get("/api/v1/audit/verify")["intact"], what="an intact audit log")
    created = node.get("/api/v1/audit?action=job.create&limit=500")["items"]
    assert names <= {it["subject"].removeprefix("job:") for it in created}


@pytest.mark.parametrize("release", sweep(reversed(OLD), 1), ids=lambda it: it.name)
def test_a_killed_cluster_with_a_lagging_member_opens_whole(tmp_path, release):
    fleet = old_fleet(tmp_path, release)
    if release.level % 2:  # the others have only a journal
        fleet.running(SMALL_SNAPSHOTS)
    with fleet:
        leader, follower, lagging = fleet.leader_first()
        add_job(leader, "first")
        run = fleet.wait_run(leader.post("/api/v1/jobs/first/run")["id"])
        ticks = EverySecond(fleet)
        wait_for(lambda: lagging.call("GET", f"/api/v1/runs/{run['id']}/log").body == b"done\n")
        lagging.kill()
        names = kill_during_writes([leader, follower])

        upgrade(lagging)
        wait_until_waiting(lagging)
        assert leader.name in reason_of(lagging)
        assert lagging.call("GET", "/api/v1/jobs").status == 503
        upgrade(follower)
        wait_for(lambda: follower.is_ready() and lagging.is_ready(), what="the conversion")
        assert names <= job_names(lagging)
        upgrade(leader)
        fleet.wait_ready()

        check_is_whole(fleet, names, run["id"])
        ticks.wait_runs(len(ticks.times()) + 2)
        assert len(ticks.times()) == len(set(ticks.times())), "no time ran twice"
        check_states(fleet.nodes)
        check_rollback(release, leader, names)


def check_rollback(release, node, names):
    """The old release restores the backup from before the conversion."""
    (backup,) = (node.data_dir / "backups").glob(f"*_level-{release.level}.backup")
    directory = node.fleet.directory / "rollback"
    directory.mkdir()
    fleet = old_fleet(directory, release, 1)
    (restored,) = fleet.nodes
    secret = str(node.fleet.directory / "secret")
    command = [sys.executable, "-m", "croncord", "cluster", "restore", backup]
    command += ["--data-dir", restored.data_dir, "--name", "n1", "--raft", restored.raft]
    subprocess.run(
        [*command, "--secret-file", secret],
        cwd=release.source,
        env=release.environment(),
        check=True,
    )
    restored._arguments += ["--secret-file", secret]
    with fleet:
        assert names <= job_names(restored)


@pytest.mark.full
def test_the_old_majority_continues_until_a_second_member_is_upgraded(tmp_path):
    with old_fleet(tmp_path, OLD[-1]) as fleet, NotifySocket(str(tmp_path / "notify")) as systemd:
        first, second, last = fleet.nodes
        add_job(first, "first")
        run = fleet.wait_run(first.post("/api/v1/jobs/first/run")["id"])
        first.stop()
        upgrade(first, environment=os.environ | {"NOTIFY_SOCKET": systemd.address})
        wait_until_waiting(first)
        systemd.wait("READY")
        systemd.wait("STATUS", "waiting: the cluster's data is from below feature level 7")
        add_job(last, "meanwhile")
        assert first.stop() == 0, "a waiting member stops on a signal"

        first.release = OLD[-1]
        first.start()
        wait_for(lambda: "meanwhile" in job_names(first), what="the old release to run again")
        for node in (first, second):
            node.stop()
            upgrade(node)
        assert last.process.wait(HANG_SECONDS) != 0
        assert "Install the release that the other nodes run" in last.log.read_text()
        upgrade(last)
        fleet.wait_ready()
        check_is_whole(fleet, {"first", "meanwhile"}, run["id"])


@pytest.mark.full
def test_a_waiting_member_with_tls_says_why_over_https(tmp_path):
    fleet = old_fleet(tmp_path, OLD[-1], count=2)
    init_tls(tmp_path / "tls", "--name", "n1", "--name", "n2")
    for node in fleet.nodes:
        node._arguments = [*node._arguments, *arguments_of(tmp_path / "tls", node.name)]
        node.url = node.url.replace("http:", "https:")
        node.ca = tmp_path / "tls/ca.pem"
    with fleet:
        for node in fleet.nodes:
            node.stop()
        upgrade(fleet["n1"])
        wait_until_waiting(fleet["n1"])
        upgrade(fleet["n2"])
        fleet.wait_ready()


@pytest.mark.full
def test_a_failed_or_killed_conversion_changes_nothing(tmp_path):
    def converters():
        children = psutil.Process(node.process.pid).children()
        with suppress(psutil.Error):
            return [it for it in children if "release_0_7.zip" in " ".join(it.cmdline())]
        return []

    with old_fleet(tmp_path, OLD[-1], 1) as fleet:
        (node,) = fleet.nodes
        add_job(node, "first")
        run = fleet.wait_run(node.post("/api/v1/jobs/first/run")["id"])
        node.stop()

        upgrade(node)
        wait_for(converters, what="the trial")[0].kill()
        assert node.process.wait(HANG_SECONDS) != 0
        assert "the converter was killed by signal 9" in node.log.read_text()

        upgrade(node, environment=os.environ | {"CRONCORD_BACKUP_DIR": "/dev/null/backups"})
        assert node.process.wait(HANG_SECONDS) != 0
        assert "cannot write a backup to /dev/null/backups" in node.log.read_text()

        node.release = OLD[-1]
        fleet.start_cluster()
        add_job(node, "afterward")
        node.stop()

        upgrade(node)
        wait_for(lambda: "waiting:" in node.log.read_text() and converters(), what="the conversion")
        node.kill()
        fleet.start_cluster()
        check_is_whole(fleet, {"first", "afterward"}, run["id"])

        wait_for((node.data_dir / "raft" / "snapshot").exists, what="the snapshot")
        node.kill()
        node.PROGRAM = ("-c", WITHOUT_CONVERTER)
        fleet.start_cluster()
        assert "afterward" in job_names(node)


@pytest.mark.full
def test_a_new_cluster_needs_no_converter(tmp_path):
    fleet = GrowingFleet(tmp_path).running(("-c", WITHOUT_CONVERTER))
    with fleet:
        add_job(fleet["n1"], "first")
        joiner = fleet.machine("n2")
        joiner.PROGRAM = fleet["n1"].PROGRAM
        fleet.give(joiner, fleet.make_token()["token"])
        fleet.take(joiner)
        for node in fleet.nodes:
            node.kill()
        fleet.start_cluster()
        assert (job_names(joiner), level_of(joiner)) == ({"first"}, LEVEL)


@pytest.mark.full
def test_a_survivor_with_old_data_is_recovered(tmp_path):
    with old_fleet(tmp_path, release_at(4)) as fleet:
        survivor = fleet.leader()
        add_job(survivor, "first")
        run = fleet.wait_run(survivor.post("/api/v1/jobs/first/run")["id"])
        wait_for(lambda: survivor.call("GET", f"/api/v1/runs/{run['id']}/log").body == b"done\n")
        for node in fleet.nodes:
            node.kill()

        done = offline(survivor, "recover", "--yes")
        assert done.returncode == 0, done.stderr
        fleet.nodes = [survivor]
        upgrade(survivor)
        fleet.wait_ready()
        check_is_whole(fleet, {"first"}, run["id"])


@pytest.mark.full
@pytest.mark.parametrize("release", [OLD[-1], LATEST], ids=lambda it: it.name)
def test_a_new_member_votes_only_in_a_cluster_whose_log_it_can_read(tmp_path, release):
    fleet = GrowingFleet(tmp_path)
    first = fleet["n1"]
    first.release = release
    with fleet:
        add_job(first, "first")
        joiner = fleet.machine("n2")
        fleet.give(joiner, fleet.make_token()["token"])
        if release is LATEST:
            fleet.take(joiner)
            fleet.wait_voters("n1", "n2")
            assert (job_names(joiner), level_of(joiner)) == ({"first"}, LATEST.level)
            return
        joiner.start()
        wait_until_waiting(joiner)
        joiner.kill()
        add_job(first, "still-a-quorum")


@pytest.mark.full
def test_observers_and_workers_follow_and_autonomous_jobs_go_on(tmp_path):
    def joined(name, role):
        token = fleet["n1"].post("/api/v1/cluster/join-token", {"role": role})["token"]
        (tmp_path / f"{name}.token").write_text(token)
        arguments = ["--role", role, "--join-token-file", str(tmp_path / f"{name}.token")]
        arguments += [word for it in fleet.nodes for word in ("--join", it.url)]
        node = FleetNode(fleet, name, *free_ports(2), arguments)
        node.release = OLD[-1]
        node.start()
        wait_until_up(fleet["n1"], node)
        return node

    with old_fleet(tmp_path, OLD[-1]) as fleet:
        first, *others = fleet.nodes
        observer = joined("o1", "observer")
        worker = joined("w1", "worker")
        on_member = Job(fleet, "on-member", first, autonomous=True)
        on_worker = Job(fleet, "on-worker", worker, autonomous=True)
        for job in (on_member, on_worker):
            job.check_on_time(time.time())
        key = json.loads((worker.data_dir / "worker.key").read_text())

        early = joined("w2", "worker")
        early.stop()
        upgrade(early)
        wait_for(lambda: "Upgrade the members" in early.log.read_text(), what="w2 to wait")

        for node in (observer, *fleet.nodes):
            node.stop()
        for node in (observer, first):
            upgrade(node)
            wait_until_waiting(node)
        on_member.check_on_time(time.time())
        for node in others:
            upgrade(node)
        fleet.nodes.append(observer)
        for node in fleet.nodes:
            wait_for(node.is_ready, what=f"{node.name} to be ready")
        assert {"on-member", "on-worker"} <= job_names(observer)
        assert first.get("/api/v1/nodes/o1")["role"] == "observer"

        wait_for(lambda: "does not support cluster feature level" in worker.log.read_text())
        wait_until_up(first, early)
        wait_for(lambda: "is too old" in (first.get("/api/v1/nodes/w1")["problem"] or ""))
        assert first.get("/api/v1/nodes/w2")["problem"] is None
        on_worker.check_on_time(time.time())
        worker.stop()
        assert json.loads((worker.data_dir / "worker.key").read_text()) == key
        upgrade(worker)
        wait_until_up(first, worker)
        for job in (on_member, on_worker):
            job.check_on_time(time.time())
            job.finish()
        assert first.stop() == 0, "it handles signals again"
