"""A full disk, a forgotten pause and a job without a node, on real nodes with a shifted clock."""

import json
import time

import pytest

from benchmarks.fleet.shifted_clock import ShiftedClock
from tests.support.nodes.fleet import TOKEN, Fleet, run_cli, wait_for
from tests.support.servers.service_mocks import KEY, service

pytestmark = pytest.mark.cluster

PROGRAM = """
import runpy, sys
from pathlib import Path
from types import SimpleNamespace
import psutil
from benchmarks.fleet.shifted_clock import ShiftedClock
from croncord.features.notifications.alerts import cluster_problems

def disk_usage(path):
    percent = 96 if (Path(path) / "full").exists() else 10
    return SimpleNamespace(total=100 << 30, used=percent << 30, free=(100 - percent) << 30)

psutil.disk_usage = disk_usage
cluster_problems.CHECK_SECONDS = 0.2
ShiftedClock(Path({clock!r})).install()
runpy.run_module("croncord", run_name="__main__")
"""


def kinds(node):
    return sorted(it["kind"] for it in node.get("/api/v1/problems?stale=allow")["items"])


def test_lasting_faults_are_listed_paged_and_resolved_once(tmp_path):
    clock = ShiftedClock(tmp_path / "clock")
    clock.skip_to(time.time())
    program = "-c", PROGRAM.format(clock=str(tmp_path / "clock"))

    def in_time(condition):
        def skip_and_check():
            clock.skip_to(clock.now() + 600)
            return condition()

        wait_for(skip_and_check)

    with Fleet(tmp_path, 3).running(program) as fleet, service("pagerduty") as pager:
        leader, full, _ = fleet.leader_first()
        channel = {"kind": "pagerduty", "url": pager.url, "key": KEY}
        leader.change("PUT", "/api/v1/notifications/channels/pager", channel)
        leader.change("PUT", "/api/v1/notifications/settings", {"channels": ["pager"]})
        leader.change("PUT", "/api/v1/jobs/dump", {"script": "true", "target": {"nodes": ["db"]}})
        leader.post("/api/v1/cluster/pause")
        (full.data_dir / "full").touch()
        in_time(lambda: kinds(leader) == ["cluster_pause", "disk", "no_node"])
        wait_for(lambda: len(pager.open) == 3, what="the incidents")

        doctor = run_cli("doctor", "--json", "--url", leader.url, "--token", TOKEN)
        failed = [it["check"] for it in json.loads(doctor.stdout) if it["verdict"] != "ok"]
        assert [failed.count(it) for it in ("pause", "disks", "job targets")] == [1, 1, 1]
        assert doctor.returncode == 1

        leader.post("/api/v1/cluster/transfer-leader")
        leader.post("/api/v1/cluster/resume")
        leader.change("PUT", "/api/v1/jobs/dump", {"script": "true"})
        in_time(lambda: kinds(leader) == ["disk"])
        (full.data_dir / "full").unlink()
        in_time(lambda: not kinds(leader))
        wait_for(lambda: not pager.open, what="the ends of the incidents")
        assert len(pager.shown) == 3
