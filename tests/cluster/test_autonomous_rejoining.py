"""Hosts with autonomous jobs join again with the manual's commands, and keep what they know."""

import json
import shutil
import signal
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest

from croncord.errors import NodeRemoved
from tests.cluster.test_autonomous_jobs import Job
from tests.support.nodes.damage import UserNode, fill, refusal_of, run_command, start_ready
from tests.support.nodes.fleet import HANG_SECONDS, Fleet, wait_for
from tests.support.nodes.tls_fleet import croncord
from tests.support.servers.notification_sinks import http_sink

pytestmark = [pytest.mark.cluster, pytest.mark.full]


@pytest.fixture
def member(tmp_path):
    with closing(Fleet(tmp_path, 0)) as fleet:
        node = UserNode(fleet, "n1")
        node.set_up("cluster", "init")
        start_ready(node)
        fill(node)
        yield node


@pytest.fixture
def worker(member):
    node = UserNode(member.fleet, "w1")
    node.join(member, "croncord cluster join-token --role worker")
    start_worker(member, node)
    return node


@pytest.fixture
def chat():
    with http_sink() as sink:
        yield sink


def add_member(first, name):
    node = UserNode(first.fleet, name)
    node.join(first, "croncord cluster join-token --role voter")
    node.token = first.token
    start_ready(node)
    wait_for(lambda: first.get(f"/api/v1/nodes/{name}")["role"] in ("leader", "follower"))
    return node


def start_worker(member, node):
    node.start()
    wait_for(lambda: member.call("GET", "/api/v1/nodes/w1").json().get("state") == "up")


def join_again(member, node):
    assert not node.is_alive or node.stop() == 0
    node.join(member, f"croncord cluster join-token --name {node.name}", "--replace-data")


def cli(member, *words):
    done = croncord(*words, CRONCORD_DATA_DIR=str(member.data_dir))
    assert done.returncode == 0, done.stderr


def back_up(member):
    path = member.fleet.directory / "cluster.backup"
    cli(member, "cluster", "backup", str(path))
    return path


def restore(member, backup):
    """Restore without the member's run history, as on a new host."""
    shutil.rmtree(member.data_dir / "ledger")
    run_command(f"croncord cluster restore {backup} --replace-data --config {member.config}")
    start_ready(member)


def add_nightly(member, script):
    """Create a job that w1 starts once, as soon as the members can have been lost."""
    due = datetime.now(UTC) + timedelta(seconds=8)
    job = {"name": "nightly", "schedule": f"{due:%S %M %H %d %m} *", "timezone": "UTC"}
    job |= {"script": script, "autonomous": True, "target": {"nodes": ["w1"]}}
    member.post("/api/v1/jobs", job)
    wait_for(lambda: not member.get("/api/v1/jobs/nightly").get("unconfirmed_nodes"))


def nightly_run(member, state):
    def found():
        runs = member.get("/api/v1/runs?job=nightly")["items"]
        return [it["state"] for it in runs] == [state] and runs[0]

    return wait_for(found, what=f"a nightly run that is {state}")


def problems(member):
    return json.dumps(member.get("/api/v1/problems")["items"])


def test_worker_runs_through_a_restore_and_reports_its_failure(member, worker, chat, tmp_path):
    member.change("PUT", "/api/v1/notifications/channels/chat", {"kind": "slack", "url": chat.url})
    often, gate = Job(member, worker), tmp_path / "gate"
    script = f"until [ -e {gate} ]; do sleep 0.1; done; echo no space left >&2; exit 1"
    add_nightly(member, f"touch {tmp_path}/began; {script}")
    cli(member, "job", "edit", "nightly", "--notify-channel", "chat")
    backup = back_up(member)
    member.kill()
    wait_for((tmp_path / "began").exists, what="the nightly run")
    gate.touch()
    unreported = often.more(3)[1:]

    restore(member, backup)
    wait_for(lambda: "runs only its autonomous jobs" in worker.log.read_text())
    unreported += often.more(3)
    nightly_run(member, "lost")
    assert "nightly" in problems(member)

    join_again(member, worker)
    start_worker(member, worker)
    run = nightly_run(member, "failed")
    assert member.call("GET", f"/api/v1/runs/{run['id']}/log").body == b"no space left\n"
    wait_for(lambda: "no space left" in json.dumps(chat.payloads()), what="the alert")
    often.check(unreported + often.more())


@pytest.mark.parametrize("is_in_backup", [False, True])
def test_run_that_outlasts_its_cluster_gets_its_result(member, worker, tmp_path, is_in_backup):
    gate = tmp_path / "gate"
    add_nightly(member, f"echo one; until [ -e {gate} ]; do sleep 0.1; done; echo two; exit 1")
    if is_in_backup:
        nightly_run(member, "running")
    backup = back_up(member)
    nightly_run(member, "running")
    member.kill()
    restore(member, backup)
    join_again(member, worker)
    start_worker(member, worker)
    nightly_run(member, "running")
    gate.touch()
    run = nightly_run(member, "failed")
    assert member.call("GET", f"/api/v1/runs/{run['id']}/log").body == b"one\ntwo\n"


def test_removal_stops_a_worker_that_has_outlasted_a_restore(member, worker):
    often = Job(member, worker)
    backup = back_up(member)
    member.kill()
    restore(member, backup)
    wait_for(lambda: "runs only its autonomous jobs" in worker.log.read_text())
    often.more()
    cli(member, "node", "remove", "w1")
    assert worker.process.wait(HANG_SECONDS) == NodeRemoved.exit_code


def test_removed_worker_joins_again_and_repeats_no_time(member, worker):
    often = Job(member, worker)
    member.kill()
    often.more(3)
    worker.signal(signal.SIGSTOP)
    start_ready(member)
    cli(member, "node", "remove", "w1", "--force")
    member.kill()
    worker.signal(signal.SIGCONT)
    often.more(3)
    start_ready(member)
    assert worker.process.wait(HANG_SECONDS) == NodeRemoved.exit_code

    join_again(member, worker)
    start_worker(member, worker)
    often.more()
    often.check()


def test_member_that_waits_for_its_raft_data_runs_its_own_jobs(member):
    others = [add_member(member, name) for name in ("n2", "n3")]
    often = Job(others[0], member)
    for node in (member, *others):
        assert node.stop() == 0
    shutil.rmtree(member.data_dir / "raft")
    assert "This node waits" in refusal_of(member)
    alone = often.more(3)
    for node in others:
        node.start()
    wait_for(member.is_ready)
    often.check(alone + often.more())

    member.kill()
    shutil.rmtree(member.data_dir / "raft")
    start_ready(member)  # the others are up, so it does not wait
    often.check(often.more())


@pytest.mark.parametrize("ending", ["join", "remove", "move"])
def test_member_that_a_recovery_has_abandoned_runs_on(member, ending):
    other = add_member(member, "n2")
    often = Job(member, other)
    assert member.stop() == 0
    other.signal(signal.SIGSTOP)
    run_command(f"croncord cluster recover --yes --config {member.config}")
    start_ready(member)
    other.signal(signal.SIGCONT)
    wait_for(lambda: "the cluster was recovered without it" in other.log.read_text())
    assert not (other.data_dir / "cluster.secret").exists()
    alone = often.more(3)

    assert (other.stop(), member.stop()) == (0, 0)
    other.start()
    alone += often.more(3)
    start_ready(member)
    assert not member.get("/api/v1/runs?job=n2&state=missed")["items"]

    if ending == "join":
        join_again(member, other)
        start_ready(other)
        often.check(alone + often.more())
        return
    words = {"remove": ("node", "remove", "n2"), "move": ("job", "edit", "n2", "--node", "n1")}
    cli(member, *words[ending])
    assert other.process.wait(HANG_SECONDS) == NodeRemoved.exit_code
    assert member.stop() == 0
    other.start()
    assert other.process.wait(HANG_SECONDS) == NodeRemoved.exit_code


def test_removed_member_stops_its_jobs(member):
    other = add_member(member, "n2")
    Job(member, other)
    cli(member, "node", "remove", "n2", "--force")
    assert other.process.wait(HANG_SECONDS) == NodeRemoved.exit_code
    assert "running only autonomous jobs" not in other.log.read_text()
