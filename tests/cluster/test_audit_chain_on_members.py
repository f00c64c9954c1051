"""The audit log's hash chain on real members whose databases are altered while they are stopped."""

import json
import shutil

import pytest
from msgspec.structs import replace

from tests.support.audit_tampering import rehashed, stored_entries
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet

pytestmark = pytest.mark.cluster


def verify(fleet, *options):
    """Return the exit code, the kinds of problems by member, and the anchor."""
    said = GrowingFleet.command(fleet, "audit", "verify", "--json", *options)
    result = json.loads(said.stdout)
    kinds = {
        it["node"]: it["report"] and sorted(each["kind"] for each in it["report"]["problems"])
        for it in result["members"]
    }
    return said.returncode, kinds, result["anchor"]


def printed(node):
    return [line for line in node.log.read_text().splitlines() if '"croncord.audit"' in line]


def create_jobs(node, names):
    for name in names:
        node.post("/api/v1/jobs", {"name": name, "script": "echo hello\n"})


def test_a_changed_member_is_named_and_repaired_and_reading_needs_no_quorum(tmp_path):
    with Fleet(tmp_path, 3, "--log-audit-entries") as fleet:
        first, second, third = fleet.nodes
        create_jobs(first, "abc")
        run_id = first.post("/api/v1/jobs/a/run")["id"]
        fleet.wait_run(run_id)
        status, kinds, anchor = verify(fleet)
        assert (status, kinds) == (0, {"n1": [], "n2": [], "n3": []})

        third.stop()
        assert verify(fleet)[:2] == (3, {"n1": [], "n2": [], "n3": None})
        with stored_entries(third.data_dir / "audit") as entries:
            entries[-2] = replace(entries[-2], by="user:eve")
        third.start()
        fleet.wait_ready()
        assert verify(fleet)[:2] == (1, {"n1": [], "n2": [], "n3": ["changed"]})
        assert len(printed(third)) == len(set(printed(third))), "a restart prints nothing again"

        third.stop()
        second.stop()
        assert first.call("GET", "/api/v1/audit?format=csv").status == 200
        shutil.rmtree(third.data_dir / "audit")
        fleet.start_nodes()
        fleet.wait_ready()
        wait_for(lambda: third.get("/api/v1/audit?action=audit.export")["items"], what="the entry")
        assert verify(fleet, "--anchor", anchor)[0] == 0

        lines = tmp_path / "syslog"
        lines.write_text("\n".join(printed(first) + printed(second)))
        said = GrowingFleet.command(fleet, "audit", "verify", f"--file={lines}", "--anchor", anchor)
        assert said.returncode == 0, said.stdout


def restore(fleet, *options):
    node, file = fleet["n1"], fleet.directory / "backup"
    said = GrowingFleet.command(fleet, "cluster", "backup", "--force", *options, str(file))
    assert said.returncode == 0, said.stderr
    node.stop()
    shutil.rmtree(node.data_dir)
    place = ["--data-dir", str(node.data_dir), "--name", "n1", "--raft", node.raft]
    place += ["--http", node.url.rpartition("/")[2]]
    said = GrowingFleet.command(fleet, "cluster", "restore", str(file), *place)
    assert said.returncode == 0, said.stderr
    fleet.start_cluster()


def test_a_restore_continues_the_chain_and_every_alteration_is_detected(tmp_path):
    with Fleet(tmp_path, 1) as fleet:
        node = fleet["n1"]
        create_jobs(node, "abcdef")
        anchor = verify(fleet)[2]
        restore(fleet, "--ledger")
        assert verify(fleet, "--anchor", anchor)[0] == 0

        node.stop()  # the journal no longer holds these entries, so it cannot write them again
        with stored_entries(node.data_dir / "audit") as entries:
            jobs = {entry.subject: entry for entry in entries}
            entries.remove(jobs["job:b"])
            entries[entries.index(jobs["job:d"])] = replace(jobs["job:d"], by="user:eve")
            entries.append(rehashed(jobs["job:f"], index=999))
        fleet.start_cluster()
        assert verify(fleet)[:2] == (1, {"n1": ["changed", "inserted", "missing"]})

        restore(fleet)
        assert verify(fleet)[0] == 0
