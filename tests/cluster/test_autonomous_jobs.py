"""Autonomous jobs on real nodes: each start happens once, and its result and log arrive."""

import errno
import json
import os
import shutil
import signal
import socket

import pytest

from croncord.node.process.run_directories import RunDirectories
from tests.support.certificates import expired, write_files
from tests.support.nodes.fleet import HANG_SECONDS, Fleet, FleetNode, free_ports, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet, wipe
from tests.support.system import small_disk
from tests.support.system.container_runtimes import IMAGE, PROGRAM, private_runtime

pytestmark = [pytest.mark.cluster, pytest.mark.full]

STORE = "autonomous.journal"
REFUSED = "autonomous jobs cannot start: the cluster refuses this copy"


class Job:
    """Runs every second on one node, and notes each start in a file."""

    def __init__(self, api, node, rest="", **fields):
        self.api, self.node = api, node
        self.file = node.fleet.directory / "shared" / node.name
        self.file.parent.mkdir(exist_ok=True)
        self.file.touch()
        # Only a run that the node starts by itself has no fencing token.
        script = '[ "$CRONCORD_FENCE" = 0 ] || exit 0\n'
        script += f'echo $CRONCORD_RUN_ID | tee -a {self.file} "$CRONCORD_FILES/id"\n{rest}'
        job = {"name": node.name, "schedule": "@every 1s", "script": script, "autonomous": True}
        api.post("/api/v1/jobs", job | {"target": {"nodes": [node.name]}} | fields)
        wait_for(self.starts, what="the first run")

    def starts(self):
        started = self.file.read_text().split()
        assert len(started) == len(set(started))
        return started

    def more(self, count=2):
        before = len(self.starts())
        wait_for(lambda: len(self.starts()) >= before + count, what="more runs")
        return self.starts()[before:]

    def check(self, run_ids=None):
        for run_id in run_ids or self.starts():
            self.api.fleet.wait_run(run_id, "succeeded", node=self.api)
            for part in ("log", "files/id"):
                answer = self.api.call("GET", f"/api/v1/runs/{run_id}/{part}")
                assert answer.body.decode() == f"{run_id}\n"


@pytest.fixture
def member(tmp_path):
    with GrowingFleet(tmp_path) as fleet:
        yield fleet["n1"]


def add_worker(member, *arguments, environment=None):
    fleet = member.fleet
    worker = fleet.machine("w1", "--role", "worker", *arguments)
    fleet.give(worker, fleet.make_token(role="worker", name="w1")["token"])
    worker.start(environment=environment)
    wait_for(lambda: member.call("GET", "/api/v1/nodes/w1").json().get("state") == "up")
    return worker


@pytest.fixture
def worker(member):
    return add_worker(member)


def copy_of(node, *arguments):
    copy = FleetNode(node.fleet, node.name, *free_ports(2), list(arguments))
    copy.data_dir, copy.log = node.fleet.directory / "copy", node.fleet.directory / "copy.log"
    node.signal(signal.SIGSTOP)
    shutil.copytree(node.data_dir, copy.data_dir, ignore=shutil.ignore_patterns("runs"))
    node.signal(signal.SIGCONT)
    return copy


def test_worker_restarts_and_runs_while_all_members_are_off(member, worker):
    job = Job(member, worker)
    assert not (member.data_dir / STORE).exists()
    member.kill()
    job.more()
    assert worker.stop() == 0
    worker.start()
    job.more()
    member.start()
    job.check()
    member.change("DELETE", "/api/v1/jobs/w1")
    wait_for(lambda: not (worker.data_dir / STORE).exists(), what="the definition to be deleted")
    wait_for(lambda: not list(worker.data_dir.glob("runs/**/*.1")), what="the runs to be deleted")


def test_log_text_fails_a_run_that_ended_while_all_members_were_off(member, worker):
    job = Job(member, worker, "echo Fatal error: no database", fail_on_text="Fatal error")
    member.kill()
    unreported = job.more(3)[1]
    assert worker.stop() == 0
    worker.start()
    member.start()
    run = member.fleet.wait_run(unreported, "succeeded", "failed", node=member)
    assert (run["state"], run["reason"], run["exit_code"]) == ("failed", "log_text", 0)
    assert run["error"] == "Fatal error: no database"


def test_member_restarts_and_runs_without_a_quorum(own_fleet):
    node, *others = own_fleet.nodes
    job = Job(others[0], node)
    for other in others:
        other.signal(signal.SIGSTOP)
    job.more()
    assert node.stop() == 0
    node.start()
    job.more()
    for other in others:
        other.signal(signal.SIGCONT)
    job.check()


def test_member_runs_until_it_can_listen(member):
    job = Job(member, member)
    assert member.stop() == 0
    with socket.create_server(("127.0.0.1", int(member.raft.rpartition(":")[2]))):
        member.start()
        job.more()
        assert "runs only its autonomous jobs" in member.log.read_text()
    job.check()
    job.check(job.more())


def test_member_runs_until_its_expired_certificate_is_replaced(tmp_path):
    files = write_files(tmp_path / "tls")
    fleet = Fleet(
        tmp_path, 1, *(f"--tls-{it}={getattr(files, it)}" for it in ("cert", "key", "ca"))
    )
    node = fleet["n1"]
    node.url, node.ca = node.url.replace("http:", "https:"), files.ca
    with fleet:
        job = Job(node, node)
        write_files(tmp_path / "tls", at=expired(), days=30)
        for _ in range(2):
            assert node.stop() == 0
            node.start()
            job.more()
        write_files(tmp_path / "tls")
        job.check()


def test_script_that_outlives_its_daemon_is_not_overlapped(member, worker, tmp_path):
    hold, held = tmp_path / "hold", tmp_path / "held"
    job = Job(member, worker, f"while [ -e {hold} ]; do : >{held}; sleep .1; done", overlap="skip")
    member.kill()
    job.more()
    hold.touch()
    wait_for(held.exists)
    started = job.starts()
    worker.kill()
    worker.start()
    member.start()
    member.fleet.wait_run(started[-1], "running")

    def skipped_since():
        runs = member.get("/api/v1/runs?state=skipped")["items"]
        return [it for it in runs if it["id"] > started[-1]]

    before = len(skipped_since())
    wait_for(lambda: len(skipped_since()) > before + 2)
    assert job.starts() == started
    hold.unlink()
    job.more()
    job.check()


@pytest.mark.parametrize("change", ["delete", "reclaim"])
def test_returning_worker_kills_an_unreported_script(member, worker, tmp_path, change):
    hold, held, killed = (tmp_path / it for it in ("hold", "held", "killed"))
    script = f"trap ': >{killed}; exit 1' TERM\nwhile [ -e {hold} ]; do : >{held}; sleep .1; done"
    job = Job(member, worker, script, overlap="skip")
    member.kill()
    job.more()
    hold.touch()
    wait_for(held.exists)
    run_id = job.starts()[-1]
    worker.kill()
    member.start()
    wait_for(lambda: member.call("GET", "/api/v1/nodes/w1").json().get("state") == "down")
    wait_for(lambda: member.call("GET", f"/api/v1/runs/{run_id}").json().get("delegated_to"))
    if change == "delete":
        member.change("DELETE", "/api/v1/jobs/w1?kill=true")
    else:
        member.change("POST", "/api/v1/jobs/w1/reclaim")
    worker.start()
    wait_for(killed.exists, what="the script to be killed")
    hold.unlink()
    member.fleet.wait_run(run_id, "killed" if change == "delete" else "lost")


def test_shutdown_without_the_cluster_terminates_the_script(member, tmp_path):
    worker = add_worker(member, "--shutdown-wait-seconds", "0")
    hold, held = tmp_path / "hold", tmp_path / "held"
    job = Job(member, worker, f"while [ -e {hold} ]; do : >{held}; sleep .1; done", overlap="skip")
    member.kill()
    job.more()
    hold.touch()
    wait_for(held.exists)
    assert worker.stop() == 0
    last = job.starts()[-1]
    hold.unlink()
    member.start()
    worker.start()
    path = f"/api/v1/runs/{last}"
    wait_for(lambda: "shutdown_wait_seconds" in member.call("GET", path).json()["detail"])


@pytest.mark.parametrize("key", ["current", "outdated"])
def test_refused_copy_of_a_worker_stays_stopped_without_the_cluster(member, worker, key):
    job = Job(member, worker)
    copy = copy_of(worker, "--role", "worker")
    if key == "outdated":
        file = copy.data_dir / "worker.key"
        file.write_text(json.dumps(json.loads(file.read_text()) | {"id": "earlier"}))
    copy.start()
    wait_for(lambda: REFUSED in copy.log.read_text())
    copy.kill()
    member.kill()
    copy.start()
    wait_for(lambda: copy.log.read_text().count(REFUSED) == 2)
    job.more(7)
    member.start()
    job.check()


def test_refused_copy_of_a_member_runs_once_it_is_accepted(own_fleet):
    api, node, _ = own_fleet.leader_first()
    job = Job(api, node)
    copy = copy_of(node, "--secret-file", str(own_fleet.directory / "secret"))
    copy.start()
    assert copy.process.wait(HANG_SECONDS) == 78
    assert (copy.data_dir / "autonomous.refused").exists()
    api.post(f"/api/v1/jobs/{node.name}/pause")
    wait_for(lambda: not (node.data_dir / STORE).exists())
    job.check()
    assert node.stop() == 0
    copy.start()
    wait_for(lambda: api.get(f"/api/v1/nodes/{node.name}")["http"] == copy.url)
    api.post(f"/api/v1/jobs/{node.name}/resume")
    job.check(job.more())


@pytest.mark.parametrize("fault", ["wiped", "older", "deleted", "damaged"])
def test_reported_runs_do_not_repeat_after_a_loss_of_data(member, worker, fault):
    job = Job(member, worker)
    copy = copy_of(worker)
    job.check(job.more())
    assert worker.stop() == 0
    if fault == "wiped":
        wipe(worker)
        add_worker(member)
    else:
        if fault == "older":
            worker.data_dir = copy.data_dir
            last = job.starts()[-1]
            if member.get(f"/api/v1/runs/{last}")["reason"] == "unreported":  # so it may repeat
                job.file.write_text(job.file.read_text().replace(last, ""))
        elif fault == "deleted":
            (worker.data_dir / STORE).unlink()
        else:
            os.truncate(worker.data_dir / STORE, 100)
        worker.start()
    job.more()
    job.check(job.more())


def test_removed_worker_deletes_its_jobs(member, worker):
    Job(member, worker)
    member.change("DELETE", "/api/v1/nodes/w1?force=true")
    worker.process.wait(HANG_SECONDS)
    assert not list(worker.data_dir.glob("autonomous.*"))


def test_job_continues_through_role_changes(member, worker):
    job = Job(member, worker)
    member.fleet.give(worker, member.fleet.make_token(role="observer", name="w1")["token"])
    for role in ("observer", "worker"):
        assert worker.stop() == 0
        worker._arguments[-1] = role
        worker.start()
        wait_for(lambda role=role: member.fleet.roles().get("w1") == role, what=role)
        job.more()
        job.check()


def test_full_disk_stops_no_start(member, tmp_path):
    with small_disk.mounted(tmp_path / "w1") as disk:
        worker = add_worker(member)
        job = Job(member, worker)
        member.kill()
        assert worker.stop() == 0
        wait_for(lambda: not member.fleet.shims())
        with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
            (disk / "filler").write_bytes(bytes(64 << 20))
        worker.start()
        started = job.more(3)
        member.start()
        job.check(started)


@pytest.mark.parametrize("is_cut_off", [False, True])
@pytest.mark.parametrize(
    "fill",
    ["cat /dev/zero >> filler", "while touch filler$((i += 1)); do :; done"],
    ids=["bytes", "inodes"],
)
def test_job_starts_while_a_program_takes_all_free_space(member, tmp_path, fill, is_cut_off):
    with small_disk.mounted(tmp_path / "w1") as disk:
        worker = add_worker(member)
        is_filling = tmp_path / "filling"
        refill = f"cd {disk}; i=$RANDOM$RANDOM; {{ {fill}; }} 2>/dev/null; true"
        job = Job(member, worker, f"[ -e {is_filling} ] || exit 0\n{refill}", overlap="skip")
        if is_cut_off:
            member.kill()
        is_filling.touch()
        job.more(2)
        started = job.more(4)
        is_filling.unlink()
        job.more(2)
        for filler in disk.glob("filler*"):
            filler.unlink()
        if is_cut_off:
            worker.kill()
            worker.start()
            member.start()
        job.check(started)
        member.post("/api/v1/jobs/w1/pause")
        (_, spare) = RunDirectories(worker.data_dir / "runs").roots()
        wait_for(lambda: not any(spare.iterdir()), what="the cleanup")
        assert worker.stop() == 0
        assert not spare.exists()


def test_container_job_runs_without_the_cluster(member, tmp_path):
    shared = tmp_path / "shared"
    shared.mkdir()
    with private_runtime() as runtime:
        options = ("--container-runtime", PROGRAM, "--container-volume", str(shared))
        worker = add_worker(member, *options, environment=runtime.environment)
        container = {"image": IMAGE, "network": "none", "volumes": [f"{shared}:{shared}"]}
        job = Job(member, worker, container=container, overlap="skip")
        member.kill()
        job.more(3)
        member.start()
        wait_for(member.is_ready)
        member.post("/api/v1/jobs/w1/pause")
        wait_for(lambda: not (worker.data_dir / STORE).exists())
        job.check()
        wait_for(lambda: not runtime.containers())
        assert worker.stop() == 0
