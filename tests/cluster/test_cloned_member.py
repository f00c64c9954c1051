"""A copy of a member's data directory is started beside the original."""

import signal
import subprocess

import pytest

from croncord.daemon.setup.service_unit import EXIT_INVALID_SETTINGS
from tests.support.nodes.fleet import HANG_SECONDS, FleetNode, free_ports, wait_for

pytestmark = pytest.mark.cluster


def copy_of(node):
    """Return a node with a copy of the data directory and addresses of its own."""
    secret = ["--secret-file", str(node.fleet.directory / "secret")]
    copy = FleetNode(node.fleet, node.name, *free_ports(2), secret)
    copy.data_dir = node.fleet.directory / "copy"
    copy.log = node.fleet.directory / "copy.log"
    node.signal(signal.SIGSTOP)  # as consistent as a disk snapshot
    subprocess.run(["cp", "-a", node.data_dir, copy.data_dir], check=True)
    node.signal(signal.SIGCONT)
    return copy


def checks_of(node):
    nodes = node.get("/api/v1/nodes")["items"]
    return [(check["check"], check["message"]) for it in nodes for check in it["checks"]]


def test_copy_of_the_leader_is_refused_and_takes_over_only_after_the_original_stops(own_fleet):
    original, other, _ = own_fleet.leader_first()
    seen = own_fleet.directory / "seen"
    seen.touch()
    job = {
        "name": "every-second",
        "schedule": "@every 1s",
        "script": f"echo $CRONCORD_RUN_ID $CRONCORD_ATTEMPT >> {seen}",
        "target": {"nodes": [original.name]},
    }

    def wait_for_more_runs():
        before = seen.stat().st_size
        wait_for(lambda: seen.stat().st_size > before, what="another run")

    copy = copy_of(original)
    other.post("/api/v1/jobs", job)
    wait_for_more_runs()

    copy.start()

    assert copy.process.wait(HANG_SECONDS) == EXIT_INVALID_SETTINGS
    said = copy.log.read_text()
    assert f"another process is running as node {original.name}" in said
    assert "croncord cluster join-token" in said
    refused = (
        "duplicate-node",
        f"refused a second process running as {original.name} from 127.0.0.1 (Raft address {copy.raft})",
    )
    wait_for(lambda: refused in checks_of(other), what="the report of the copy")
    assert other.get(f"/api/v1/nodes/{original.name}")["http"] == original.url
    assert "rolled back" not in original.log.read_text()
    wait_for_more_runs()

    assert original.stop() == 0
    copy.start()
    wait_for(
        lambda: copy.is_ready() and other.get(f"/api/v1/nodes/{copy.name}")["http"] == copy.url,
        what="the copy to take over",
    )
    wait_for_more_runs()
    attempts = seen.read_text().splitlines()
    assert len(attempts) == len(set(attempts))
