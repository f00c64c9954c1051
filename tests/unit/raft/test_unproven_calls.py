"""A single node reports another cluster that keeps connecting to it, and nothing else."""

import logging

import pytest

from croncord.raft.wire.unproven import UnprovenCalls
from tests.support.certificates import OUTSIDER, node_tls
from tests.support.raft_endpoints import dial, turn_until


@pytest.fixture
def at_once(monkeypatch):
    monkeypatch.setattr("croncord.raft.wire.unproven.PERSISTENT_SECONDS", 0.0)


@pytest.mark.parametrize(
    ("calls", "now", "expected"),
    [
        ([], 0, ""),
        ([0], 5, ""),
        ([0, 1, 2], 2, ""),
        ([0, 1.5, 3], 3, "host at 0"),
        ([0, 1.5, 3], 13, "host at 0"),
        ([0, 1.5, 3], 14, ""),
        ([0, 60, 120], 120, ""),
        ([0, 60, 63], 63, "host at 60"),
    ],
)
def test_only_a_lasting_and_current_series_is_reported(calls, now, expected):
    unproven = UnprovenCalls()
    for at in calls:
        unproven.note(f"host at {at}", at)
    assert unproven.persistent_host(now) == expected


@pytest.mark.usefixtures("at_once")
@pytest.mark.parametrize("lost", ["secret", "CA", "TLS settings"])
def test_a_node_with_new_credentials_reports_its_former_cluster(ends, tmp_path, caplog, lost):
    own_tls = node_tls(tmp_path / "a", "ada", authority=OUTSIDER, trusted=OUTSIDER.pem)
    wiped = ends("ada", b"a new secret", tls=own_tls if lost == "CA" else None)
    member = ends("bob", tls=None if lost == "secret" else node_tls(tmp_path / "b", "bob"))
    member.knows(wiped)
    assert turn_until(wiped.transport.unproven_host, wiped, member)
    assert "127.0.0.1 keeps connecting" in caplog.text
    assert not wiped.received


@pytest.mark.usefixtures("at_once")
@pytest.mark.parametrize("data", [b"", b"GET / HTTP/1.1\r\n\r\n"])
def test_a_port_check_is_not_reported(ends, caplog, data):
    caplog.set_level(logging.INFO)
    single = ends("ada")
    with dial(single) as sock:
        sock.sendall(data)
    assert turn_until(lambda: "an unidentified client" in caplog.text, single)
    assert single.transport.unproven_host() == ""


@pytest.mark.usefixtures("at_once")
def test_a_node_that_knows_other_members_does_not_report_it(ends, caplog):
    caplog.set_level(logging.INFO)
    member, other = ends("ada"), ends("bob", b"another secret")
    member.knows(ends("cyd"))
    other.knows(member)
    assert turn_until(lambda: "an unidentified client" in caplog.text, member, other)
    assert member.transport.unproven_host() == ""
