"""Real nodes on a full btrfs file system, which needs free space even to overwrite a file."""

import errno
import os
import shutil
import subprocess
import time

import pytest

from tests.support.nodes.fleet import HANG_SECONDS, Fleet, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet
from tests.support.releases import release_at

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

FILL_ROUNDS = 20
LOG = "".join(f"{number}\n" for number in range(1, 20_001)).encode()


def run(*command):
    subprocess.run(command, check=True, capture_output=True)


@pytest.fixture
def disk(tmp_path):
    if os.geteuid() or not shutil.which("mkfs.btrfs"):
        pytest.skip("needs root and btrfs-progs")
    image, path = tmp_path / "image", tmp_path / "disk"
    path.mkdir()
    run("truncate", "--size=300M", image)
    run("mkfs.btrfs", image)
    if subprocess.run(["mount", "-o", "loop", image, path], check=False).returncode:
        pytest.skip("needs a loop device and a kernel with btrfs")
    (path / "ballast").touch()
    yield path
    run("umount", "--lazy", path)
    image.unlink()


def fill(disk):
    """Use up all space, and write back mapped pages so that their next change needs space."""
    with (disk / "ballast").open("ab", buffering=0) as ballast:
        for size in (1 << 20, 4096):
            try:
                while True:
                    ballast.write(bytes(size))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
    run("sync", "--file-system", disk)


def free(disk):
    (disk / "ballast").unlink()
    run("sync", "--file-system", disk)


def keep_full(disk, node, member):
    """Take all space that the node releases. Return the jobs that were acknowledged meanwhile."""
    acknowledged = set()
    for number in range(FILL_ROUNDS):
        fill(disk)
        time.sleep(0.5)
        assert node.is_alive, f"exit status {node.process.returncode}"
        job = {"name": f"added{number}", "schedule": "0 4 * * *", "script": "true\n"}
        try:
            if member.call("POST", "/api/v1/jobs", job, timeout_seconds=1).status == 201:
                acknowledged.add(job["name"])
        except OSError:
            continue  # not acknowledged
    return acknowledged


def add_jobs(member, node):
    job = {"script": "seq 20000\n", "target": {"nodes": [node.name]}}
    member.post("/api/v1/jobs", {"name": "often", "schedule": "@every 1s", **job})
    member.post("/api/v1/jobs", {"name": "manual", "schedule": "@manual", **job})


def finished_run(member):
    run_id = member.post("/api/v1/jobs/manual/run")["id"]
    member.fleet.wait_run(run_id)
    return run_id


def check_run(member, run_id):
    assert member.get(f"/api/v1/runs/{run_id}")["state"] == "succeeded"
    path = f"/api/v1/runs/{run_id}/log"
    wait_for(lambda: member.call("GET", path).body == LOG, what=f"the log of {run_id}")


def check_start_fails(disk, node):
    if node.is_alive:
        node.kill()
        node.log.unlink()
    fill(disk)
    node.start()
    assert node.process.wait(HANG_SECONDS) > 0
    assert "Free up" in node.log.read_text()
    assert "Traceback" not in node.log.read_text()


@pytest.mark.parametrize("history", ["new", "snapshot", "upgraded"])
def test_member_survives_a_full_disk_and_keeps_what_it_acknowledged(tmp_path, disk, history):
    fleet = Fleet(tmp_path, 1)
    (node,) = fleet.nodes
    node.data_dir = disk / "data"
    if history == "upgraded":  # from 0.4.0, which crashed on a full btrfs disk
        node.release = release_at(4)
    with fleet:
        add_jobs(node, node)
        before = finished_run(node)
        if history == "upgraded":
            node.stop()
            node.release = None
            fleet.start_cluster()
        if history == "snapshot":
            run("btrfs", "subvolume", "snapshot", "-r", disk, disk / "snapshot")

        acknowledged = keep_full(disk, node, node)
        assert "No space left on device" in node.log.read_text()
        free(disk)
        fleet.wait_ready()
        check_run(node, finished_run(node))

        node.kill()
        fleet.start_cluster()
        check_run(node, before)
        assert acknowledged <= {job["name"] for job in node.get("/api/v1/jobs")["items"]}
        assert not list(node.data_dir.rglob("damaged-*"))


def test_script_that_ends_on_a_full_disk_keeps_its_exit_code(tmp_path, disk):
    fleet = Fleet(tmp_path, 1)
    (node,) = fleet.nodes
    node.data_dir = disk / "data"
    with fleet:
        run_ids = []
        for name, command in {"silent": "true", "printing": "seq 20000"}.items():
            started = tmp_path / name
            script = f"touch {started}; until [ -e {tmp_path}/go ]; do sleep 0.1; done; {command}"
            node.post("/api/v1/jobs", {"name": name, "schedule": "@manual", "script": script})
            run_ids.append(node.post(f"/api/v1/jobs/{name}/run")["id"])
            wait_for(started.exists, what="the script to start")
        keep_full(disk, node, node)
        fill(disk)
        (tmp_path / "go").touch()
        keep_full(disk, node, node)
        free(disk)
        assert [fleet.wait_run(run_id)["state"] for run_id in run_ids] == ["succeeded"] * 2


def test_worker_survives_a_full_disk(tmp_path, disk):
    with GrowingFleet(tmp_path) as fleet:
        (member,) = fleet.nodes
        worker = fleet.machine("w1", "--role", "worker")
        worker.data_dir = disk / "data"
        fleet.give(worker, fleet.make_token(role="worker")["token"])
        check_start_fails(disk, worker)
        free(disk)
        worker.start()
        wait_for(lambda: "w1" in fleet.roles(member), what="the worker to join")
        add_jobs(member, worker)
        before = finished_run(member)

        keep_full(disk, worker, member)
        free(disk)
        check_run(member, finished_run(member))

        check_start_fails(disk, worker)
        free(disk)
        worker.start()
        check_run(member, finished_run(member))
        check_run(member, before)


def test_start_on_a_full_disk_fails_with_a_message_about_space(tmp_path, disk):
    fleet = Fleet(tmp_path, 1)
    (node,) = fleet.nodes
    node.data_dir = disk / "data"
    with fleet:
        add_jobs(node, node)
        before = finished_run(node)
        acknowledged = keep_full(disk, node, node)
        check_start_fails(disk, node)
        free(disk)
        fleet.start_cluster()
        check_run(node, before)
        assert acknowledged <= {job["name"] for job in node.get("/api/v1/jobs")["items"]}
