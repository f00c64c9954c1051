"""What a node writes is its own alone, also in a directory that somebody else made and left open."""

import contextlib

import pytest

from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.script_probes import Gate

pytestmark = pytest.mark.cluster


def open_to_others(directory):
    """Return what another user of the machine could read or change below a directory."""
    found = []
    for path in directory.iterdir():
        with contextlib.suppress(FileNotFoundError):  # the node removes files of ended runs
            mode = path.stat().st_mode
            if mode & 0o066:
                found.append(path.name)
            if path.is_dir() and mode & 0o011:
                found += [f"{path.name}/{inside}" for inside in open_to_others(path)]
    return found


def test_a_node_closes_what_it_writes_in_an_open_directory(tmp_path):
    fleet = Fleet(tmp_path, 1)
    node = fleet.nodes[0]
    node.data_dir.mkdir()
    node.data_dir.chmod(0o755)
    with fleet:
        gate = Gate(tmp_path / "gate")
        node.post("/api/v1/jobs", {"name": "hello", "script": f"echo hello; {gate.wait}"})
        run_id = node.post("/api/v1/jobs/hello/run")["id"]
        log = f"/api/v1/runs/{run_id}/log"
        wait_for(lambda: node.call("GET", log).body == b"hello\n", what="the script to run")
        assert open_to_others(node.data_dir) == []
        gate.open()
        fleet.wait_run(run_id, "succeeded")
        assert open_to_others(node.data_dir) == []
        node.stop()
        # What a release before this one left open is closed by the next start.
        for path in ("raft", "raft/journal", "address", "lock"):
            (node.data_dir / path).chmod(0o755)
        (node.data_dir / "raft/journal/data.mdb").chmod(0o644)
        assert "raft/journal/data.mdb" in open_to_others(node.data_dir)
        node.start()
        fleet.wait_ready()
        assert open_to_others(node.data_dir) == []
    log = node.log.read_text()
    assert f"{node.data_dir} is accessible to other users on this host (mode 755)" in log
    assert f"chmod 700 {node.data_dir}" in log
