"""What real nodes tell the service manager that started them."""

import json
import os
import resource
import signal
import subprocess
import sys

import psutil
import pytest

from tests.support.nodes.fleet import HANG_SECONDS, Fleet, free_ports, wait_for
from tests.support.servers.notify_socket import NotifySocket

pytestmark = pytest.mark.cluster


def environment(other_end, *, watchdog_seconds=2):
    told = {"NOTIFY_SOCKET": other_end.address, "WATCHDOG_USEC": str(watchdog_seconds * 1_000_000)}
    return {**os.environ, **told}


def test_a_node_without_a_quorum_has_started_and_says_what_it_lacks(tmp_path):
    with NotifySocket(str(tmp_path / "notify")) as other_end:
        fleet = Fleet(tmp_path)
        try:
            first, second, _ = fleet.nodes
            first.start(environment=environment(other_end))
            other_end.wait("READY", "1")
            other_end.wait("STATUS", "not ready: no known leader; 1 of 3 voters reachable")
            second.start()
            # Founding takes all members once.
            other_end.wait("STATUS", "not ready: no known leader; 2 of 3 voters reachable")
            fleet.nodes[2].start()
            fleet.wait_ready()
            other_end.wait("STATUS", "3 of 3 voters reachable; active runs on this node: 0")
            other_end.forget()
            first.signal(signal.SIGHUP)
            assert "MONOTONIC_USEC" in other_end.wait("RELOADING")
            other_end.wait("READY")
            first.signal(signal.SIGTERM)
            other_end.wait("STOPPING")
            assert first.process.wait(HANG_SECONDS) == 0
        finally:
            fleet.close()


def test_a_node_that_is_stopped_is_not_heard_of_and_its_scripts_know_nothing_of_it(tmp_path):
    with NotifySocket(f"@croncord-test-{os.getpid()}") as other_end:
        fleet = Fleet(tmp_path, 1)
        try:
            (node,) = fleet.nodes
            node.start(environment=environment(other_end))
            fleet.wait_ready()
            other_end.wait("WATCHDOG")
            node.post("/api/v1/jobs", {"name": "env", "schedule": "@manual", "script": "env"})
            run = fleet.wait_run(node.post("/api/v1/jobs/env/run", {})["id"])
            output = node.call("GET", f"/api/v1/runs/{run['id']}/log").body
            assert b"CRONCORD_RUN_ID" in output
            assert b"NOTIFY_SOCKET" not in output
            assert b"WATCHDOG" not in output
            soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
            node.post(
                "/api/v1/jobs", {"name": "files", "schedule": "@manual", "script": "ulimit -n"}
            )
            run = fleet.wait_run(node.post("/api/v1/jobs/files/run", {})["id"])
            assert int(node.call("GET", f"/api/v1/runs/{run['id']}/log").body) == soft
            assert f"process_max_fds {hard}" in node.call("GET", "/metrics").body.decode()
            node.signal(signal.SIGSTOP)
            daemon = psutil.Process(node.process.pid)
            wait_for(lambda: daemon.status() == psutil.STATUS_STOPPED, what="the node to stop")
            other_end.forget()
            node.signal(signal.SIGCONT)
            other_end.wait("WATCHDOG")
            # No child process feeds the watchdog in its place, so a stopped node is silent.
            assert other_end.senders == {daemon.pid}
        finally:
            fleet.close()


def test_a_watchdog_s_signal_leaves_in_the_log_where_the_node_was(tmp_path):
    with Fleet(tmp_path, 1) as fleet:
        (node,) = fleet.nodes
        node.signal(signal.SIGABRT)
        assert node.process.wait(HANG_SECONDS) == -signal.SIGABRT
        log = node.log.read_text()
        assert "Fatal Python error: Aborted" in log
        assert "_run_once" in log, "the event loop's stack"


def test_a_node_that_is_not_admitted_has_started_and_waits(tmp_path):
    with NotifySocket(str(tmp_path / "notify")) as other_end:
        nobody = f"http://127.0.0.1:{free_ports(1)[0]}"
        fleet = Fleet(tmp_path, 1, "--join", nobody, "--secret-file", str(tmp_path / "secret"))
        (node,) = fleet.nodes
        try:
            node.start(environment=environment(other_end))
            other_end.wait("READY", "1")
            other_end.wait("STATUS", "waiting to join the cluster")
            other_end.forget()
            other_end.wait("WATCHDOG")
            assert node.stop() == 0
            other_end.wait("STOPPING")
        finally:
            fleet.close()


@pytest.mark.parametrize(
    ("settings", "left", "status"),
    [
        (["--max-runs", "-1"], None, 78),
        ([], {"name": "n1", "cluster_id": "c", "at": "2026-12-18T12:00:00Z"}, 79),
    ],
)
def test_the_exit_status_shows_when_a_restart_cannot_help(tmp_path, settings, left, status):
    """To systemd only an end after READY is none of a failed start; 79 is a success of the unit."""
    if left:
        (tmp_path / "removed.json").write_text(json.dumps(left))
    command = [sys.executable, "-m", "croncord", "serve", "--data-dir", str(tmp_path), *settings]
    with NotifySocket(str(tmp_path / "notify")) as other_end:
        ended = subprocess.run(
            command,
            env=environment(other_end),
            capture_output=True,
            text=True,
            check=False,
            timeout=HANG_SECONDS,
        )
        assert ended.returncode == status, ended.stderr
        assert ({"READY": "1"} in other_end.messages()) == (status == 79)
