import json
import socket
from datetime import UTC, datetime

import pytest

from croncord.cli.own_service import own_service
from croncord.config.last_failure import recording_failure
from croncord.daemon.data_dir import DataDir
from croncord.errors import ConfigError
from tests.support.state.cluster_status import health_from

AT = datetime(2026, 11, 24, tzinfo=UTC)

NODE = {
    "name": "n1",
    "state": "up",
    "role": "follower",
    "clock_offset_ms": 3,
    "version": "1.0",
    "tzdata": "2026.1",
    "disk": {"used_bytes": 10, "total_bytes": 100},
    "applied_index": 5000,
}


def cluster(*nodes, **changes):
    healthy = {
        "leader": "n1",
        "quorum": True,
        "voters": 3,
        "majority": 2,
        "survives": 1,
        "paused": False,
        "nodes": [NODE | {"name": f"n{i}"} | node for i, node in enumerate(nodes, start=1)],
    }
    return healthy | changes


@pytest.mark.parametrize(
    ("told", "check", "verdict", "words"),
    [
        (
            cluster({}, {}, {}, leader=None),
            "quorum",
            "bad",
            "A leader election takes a second or two",
        ),
        (cluster({}, {}, {}, quorum=False), "quorum", "bad", "no runs start"),
        (cluster({}, voters=1, majority=1, survives=0), "spare", "warning", "Join two more"),
        (
            cluster({}, {}, voters=2, majority=2, survives=0),
            "spare",
            "warning",
            "Add or remove a node",
        ),
        (cluster({}, {}, {}, paused=True), "pause", "warning", "cluster resume"),
        (cluster({}, {"state": "down", "role": "observer"}), "nodes", "bad", "node remove n2"),
        (cluster({}, {"state": "draining"}, {}), "nodes", "warning", "node undrain n2"),
        (
            cluster({}, {"clock_offset_ms": -700}, {}),
            "clocks",
            "warning",
            "0.7 s behind the cluster's time",
        ),
        (
            cluster({}, {"clock_offset_ms": 172_800_000}, {}),
            "clocks",
            "bad",
            "2 d ahead of the cluster's time, so no runs are assigned to it",
        ),
        (cluster({}, {"version": "1.1"}, {}), "versions", "warning", "1.0 on 2 nodes"),
        (cluster({}, {"disk": {"used_bytes": 90, "total_bytes": 100}}), "disks", "warning", "90 %"),
        (cluster({}, {"disk": {"used_bytes": 99, "total_bytes": 100}}), "disks", "bad", "99 %"),
        (
            cluster({}, {"applied_index": 100}),
            "copies of the state",
            "warning",
            "4900 Raft log entries",
        ),
    ],
)
def test_each_fault_is_named_with_what_to_do(told, check, verdict, words):
    findings = health_from(told).checks
    [finding] = [f for f in findings if f.verdict != "ok"]
    assert (finding.check, finding.verdict) == (check, verdict)
    assert words in finding.message + finding.advice
    assert finding.advice


def test_a_voter_that_is_down_may_be_the_last_one_that_could_be_spared():
    told = cluster({"state": "down"}, {}, {}, {}, {}, voters=5, survives=2)
    assert "ok" in {
        finding.verdict for finding in health_from(told).checks if finding.check == "spare"
    }
    told = cluster({"state": "down"}, {}, {})
    assert {f.check for f in health_from(told).checks if f.verdict != "ok"} == {"nodes", "spare"}


def test_what_was_never_heard_of_is_no_fault():
    unknown = {"clock_offset_ms": None, "disk": None, "applied_index": None}
    assert {finding.verdict for finding in health_from(cluster(unknown, {}, {})).checks} == {"ok"}


def test_a_cluster_is_examined_through_any_node(croncord):
    status, out, _ = croncord("doctor")
    assert status == 0
    assert "is open" in out
    assert "n1 is the leader and has a quorum" in out
    assert "Join two more nodes: croncord cluster join-token" in out
    told = json.loads(croncord("doctor", "--json")[1])
    assert {finding["verdict"] for finding in told} == {"ok", "warning"}


def test_a_closed_port_is_bad_and_says_what_to_do(croncord):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        status, out, _ = croncord("doctor", "--url", f"http://127.0.0.1:{unused.getsockname()[1]}")
    assert status == 1
    assert "Start the node on that host" in out


def test_a_rejected_token_is_distinguished_from_a_closed_port(croncord):
    status, out, _ = croncord("doctor", "--token", "wrong-token-0123456789")
    assert status == 1
    assert "is open" in out
    assert "answer" in out


def test_a_node_of_this_machine_that_does_not_start_has_left_word_why(
    croncord, tmp_path, monkeypatch
):
    monkeypatch.setenv("CRONCORD_DATA_DIR", str(tmp_path))
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{unused.getsockname()[1]}"
        assert "own node" not in croncord("doctor", "--url", url)[1]
        (tmp_path / "raft").mkdir()
        assert "journalctl -u croncord -n 20" in croncord("doctor", "--url", url)[1]
        taken = ConfigError("http: cannot listen on that", hint="Stop what uses the port.")
        with pytest.raises(ConfigError), recording_failure(tmp_path, lambda: AT):
            raise taken
        status, out, _ = croncord("doctor", "--url", url)
        assert status == 1
        assert "exited at 2026-11-24 00:00:00 UTC: http: cannot listen on that" in out
        assert "Stop what uses the port." in out
        assert "Start the node on that host" not in out
        with recording_failure(tmp_path, lambda: AT):
            assert "cannot listen" not in croncord("doctor", "--url", url)[1]


def test_a_removed_node_is_told_to_join_again_and_not_to_start(croncord, tmp_path, monkeypatch):
    monkeypatch.setenv("CRONCORD_DATA_DIR", str(tmp_path))
    stopped = {"LoadState": "loaded", "ActiveState": "inactive", "Result": "success"}
    monkeypatch.setattr("croncord.cli.own_service.unit_properties", lambda *_: stopped)
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{unused.getsockname()[1]}"
        assert "systemctl enable" in croncord("doctor", "--url", url)[1]
        DataDir(tmp_path).leave(name="n3", at=AT)
        status, out, _ = croncord("doctor", "--url", url)
    assert status == 1
    assert "was removed from its cluster" in out
    assert "`croncord cluster join-token --name n3` on a member" in out
    assert "systemctl" not in out


STOPPED = "LoadState=loaded\nActiveState=inactive\nResult=success\nInvocationID=\n"
STARTING = "LoadState=loaded\nActiveState=activating\nResult=success\n"
FAILED = "LoadState=loaded\nActiveState=failed\nResult=exit-code\nInvocationID=5f3c\n"


@pytest.mark.parametrize(
    ("unit", "log", "told"),
    [
        ("LoadState=not-found\nActiveState=inactive\nResult=success\n", "", None),
        (STOPPED.replace("inactive", "active"), "", None),
        (STOPPED, "", ("is stopped", "systemctl enable --now croncord")),
        (FAILED, "error: log_level: x\nhint: Say info.\n", ("start: log_level: x", "Say info.")),
        (FAILED, "error: it is so\nMain process exited\n", ("start: it is so", "journalctl")),
        (
            FAILED,
            "Failed at step CHDIR\nFailed to start",
            ("start: Failed at step CHDIR", "journalctl"),
        ),
        (FAILED, "", ("start: systemd reports the result exit-code", "journalctl")),
        (f"{STARTING}NRestarts=3", "error: port\nhint: Free it.\n", ("start: port", "Free it.")),
        (f"{STARTING}NRestarts=3", "", ("is starting (automatic restarts: 3)", "journalctl")),
        (f"{STARTING}StatusText=waiting", "error: old\n", ("is starting: waiting", "journalctl")),
        (STOPPED.replace("inactive", "deactivating"), "", ("is stopping", "journalctl")),
    ],
)
def test_systemd_knows_why_the_service_of_this_machine_does_not_run(
    tmp_path, monkeypatch, unit, log, told
):
    for program, answer in (("systemctl", unit), ("journalctl", log)):
        (tmp_path / program).write_text(f"#!/bin/sh\ncat <<'END'\n{answer}\nEND\n")
        (tmp_path / program).chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    found = own_service()
    if told is None:
        assert found is None
    else:
        assert found.verdict == "bad"
        assert told[0] in found.message
        assert told[1] in found.advice


def test_without_systemd_no_unit_is_queried(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert own_service() is None
