"""Acceptance: backup, wipe of all nodes, restore: jobs, users, history, output are there, and no tick is
launched twice. With three real processes, a job every second, and the old disk of one node coming back.
"""

import json
import shutil
from collections import Counter
from datetime import datetime

import pytest

from croncord.errors import NodeRemoved
from tests.support.nodes.fleet import HANG_SECONDS, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet
from tests.support.script_probes import EverySecond

pytestmark = pytest.mark.cluster


def every_row(node, query="limit=500"):
    return node.get(f"/api/v1/runs?{query}")["items"]


def output(node, run_id):
    return node.call("GET", f"/api/v1/runs/{run_id}/log").body


def fill(fleet):
    """Give the cluster a run that hangs, a user and a secret that a job uses."""
    first = fleet["n1"]
    first.post("/api/v1/jobs", {"name": "hangs", "script": "echo begun; sleep 600\n"})
    first.post("/api/v1/users", {"name": "ada", "role": "operator", "password": "correct horse 1"})
    first.change("PUT", "/api/v1/secrets/DB_PASSWORD", {"value": "hunter22"})
    uses = {"script": 'test "$DB_PASSWORD" = hunter22\n', "secrets": ["DB_PASSWORD"]}
    first.post("/api/v1/jobs", {"name": "uses", **uses})
    hanging = first.post("/api/v1/jobs/hangs/run")["id"]
    fleet.wait_run(hanging, "running")
    return hanging


def back_up(fleet, file):
    """Take a backup with logs; returns its time, and the logs of the runs that had ended before."""
    first = fleet["n1"]

    def succeeded():
        rows = every_row(first, "state=succeeded&limit=500")
        return len(rows) >= 3 and [row["id"] for row in rows]

    kept = wait_for(succeeded, what="three runs")
    said = command(fleet, "cluster", "backup", "--output", str(file))
    assert said.returncode == 0, said.stderr
    said = command(fleet, "cluster", "restore", str(file), "--dry-run", "--json")
    taken_at = datetime.fromisoformat(json.loads(said.stdout)["at"])
    return taken_at, {run_id: output(first, run_id) for run_id in kept}


def wipe_all(fleet):
    for node in fleet.nodes:
        node.kill()
        shutil.move(node.data_dir, node.data_dir.with_suffix(".old"))


def restore_first(fleet, file):
    first = fleet["n1"]
    said = command(
        fleet,
        *["cluster", "restore", str(file), "--data-dir", str(first.data_dir), "--name", "n1"],
        *["--http", first.url.rpartition("/")[2], "--raft", first.raft, *first._arguments],
    )
    assert said.returncode == 0, said.stderr
    first.start()
    fleet["n2"].start()
    wait_for(fleet["n2"].is_ready, what="the second node")


def come_back_with_the_old_disk(node):
    """It is out, and says so; with an empty disk it is welcome."""
    shutil.move(node.data_dir.with_suffix(".old"), node.data_dir)
    node.log.write_text("")
    node.start()
    assert node.process.wait(HANG_SECONDS) == NodeRemoved.exit_code
    assert "n3 was removed from the cluster" in node.log.read_text()
    shutil.rmtree(node.data_dir)
    node.start()


def test_after_backup_wipe_and_restore_everything_is_there_and_no_scheduled_run_is_launched_twice(
    own_fleet,
):
    fleet = own_fleet
    ticks = EverySecond(fleet, misfire={"policy": "run_all"})
    hanging = fill(fleet)
    file = fleet.directory / "b.backup"
    taken_at, outputs = back_up(fleet, file)
    ticks.wait_runs(3, after=taken_at)  # the backup knows nothing of these
    wipe_all(fleet)
    restore_first(fleet, file)
    third = fleet["n3"]
    come_back_with_the_old_disk(third)
    fleet.wait_ready()
    wait_for(lambda: newest(third, "tick"), what="a tick of the restored cluster")

    assert {job["name"] for job in third.get("/api/v1/jobs")["items"]} == {"tick", "hangs", "uses"}
    assert [user["name"] for user in third.get("/api/v1/users")["items"]] == ["ada"]
    rows = wait_for(
        lambda: all_there(third, [*outputs, hanging]), what="the history on a node that joined"
    )
    assert {rows[run_id]["state"] for run_id in outputs} == {"succeeded"}
    assert (rows[hanging]["state"], rows[hanging]["reason"]) == ("lost", "restored")
    wait_for(
        lambda: {run_id: output(third, run_id) for run_id in outputs} == outputs, what="output"
    )
    used = third.post("/api/v1/jobs/uses/run")["id"]
    assert fleet.wait_run(used)["state"] == "succeeded", "secrets can be opened"
    actions = [entry["action"] for entry in third.get("/api/v1/audit?limit=500")["items"]]
    assert {"cluster.restore", "job.create"} <= set(actions)
    check_no_tick_twice(ticks)


def check_no_tick_twice(ticks):
    rows = ticks.pause()
    nominal = Counter(row["nominal_time"] for row in rows)
    assert max(nominal.values()) == 1, "one row per tick"
    skipped = [row for row in rows if row["reason"] == "restored" and row["state"] == "skipped"]
    assert len(skipped) >= 2
    lines = ticks.times()
    assert len(lines) == len(set(lines)), "no tick was launched twice"


def command(fleet, *words):
    return GrowingFleet.command(fleet, *words)


def newest(node, job):
    rows = every_row(node, f"job={job}&state=succeeded&limit=1")
    skipped = every_row(node, f"job={job}&reason=restored&state=skipped&limit=1")
    return rows and skipped and rows[0]["nominal_time"] > skipped[0]["nominal_time"]


def all_there(node, run_ids):
    rows = {row["id"]: row for row in every_row(node)}
    return rows if set(run_ids) <= rows.keys() else None
