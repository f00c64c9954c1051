"""Files of a run outlive the node that ran it, and reach the job after it wherever that runs."""

import hashlib
import random

import pytest

from tests.support.nodes.fleet import HANG_SECONDS, wait_for
from tests.support.waiting import wait_until

pytestmark = pytest.mark.cluster

LEAVE = """cd "$CRONCORD_FILES"
cp {source} big; echo small > "a name.txt"
sha256sum big
"""


def test_a_node_that_dies_while_it_stores_files_loses_none(own_fleet, tmp_path):
    source = tmp_path / "source"
    source.write_bytes(random.Random(1).randbytes(15_000_000))
    writer, reader = own_fleet["n2"], own_fleet["n3"]
    leave = {"name": "leave", "script": LEAVE.format(source=source), "target": {"nodes": ["n2"]}}
    read = {
        "name": "read",
        "script": 'cd "$CRONCORD_UPSTREAM_FILES/leave" && sha256sum big && cat a*',
        "after": [{"job": "leave"}],
        "target": {"nodes": ["n3"]},
    }
    reader.post("/api/v1/jobs", leave)
    reader.post("/api/v1/jobs", read)
    before = _stored_bytes(writer)
    run = reader.post("/api/v1/jobs/leave/run")["id"]
    wait_until(
        lambda: _stored_bytes(writer) > before + 1_000_000, "a part to be stored", HANG_SECONDS
    )
    writer.kill()
    writer.start()

    ended = own_fleet.wait_run(run, "succeeded", "failed", "lost", node=reader)
    assert (ended["state"], ended["files"]["count"]) == ("succeeded", 2)
    told = reader.call("GET", f"/api/v1/runs/{run}/log").body.decode()
    big = reader.call("GET", f"/api/v1/runs/{run}/files/big").body
    assert told == f"{hashlib.sha256(big).hexdigest()}  big\n"
    assert reader.call("GET", f"/api/v1/runs/{run}/files/a%20name.txt").body == b"small\n"

    def following():
        rows = reader.get("/api/v1/runs?job=read")["items"]
        return rows and rows[0]["id"]

    after = own_fleet.wait_run(wait_for(following, what="the job after it"), "succeeded", "failed")
    assert reader.call("GET", f"/api/v1/runs/{after['id']}/log").body.decode() == f"{told}small\n"

    # Copies are made in the background: with them the files are there without their writer.
    wait_for(lambda: _is_copied(reader), what="a copy of the files")
    writer.kill()
    own_fleet.leader()
    assert reader.call("GET", f"/api/v1/runs/{run}/files/big").body == big


def _stored_bytes(node):
    return sum(512 * path.stat().st_blocks for path in node.data_dir.glob("logs/*/data.mdb"))


def _is_copied(node):
    """The count of missing copies is also 0 before the node has learned of them."""
    metrics = node.call("GET", "/metrics").body.decode()
    return _stored_bytes(node) > 15_000_000 and "croncord_output_copies_missing 0" in metrics
