"""The daily totals equal what the scripts wrote, on members that were killed, replaced and restored."""

import json
import os
import subprocess
import sys
import time
from collections import Counter
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from tests.cluster.test_backup_and_restore import command
from tests.cluster.test_retention_exemptions import AgingFleet
from tests.support.nodes.fleet import wait_for
from tests.support.nodes.tuned_nodes import STEADY, tuned

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

ZONE = ZoneInfo("Europe/Berlin")
START = datetime(2040, 6, 29, 12, 0, 30, tzinfo=UTC)
SCRIPT = """#!/bin/sh
state=succeeded
case $CRONCORD_RUN_ID in *0) state=failed;; esac
echo "$CRONCORD_JOB $CRONCORD_NOMINAL_TIME $state" >> {file}
[ $state = succeeded ]
"""


class CountedFleet(AgingFleet):
    """Three members whose clock advances by whole days. The jobs catch up on every run."""

    def __init__(self, directory):
        super().__init__(directory)
        self.running(tuned(STEADY | {"logs.retention.PASS_SECONDS": 3.0}))
        self.written, self.jobs, self.day = directory / "written", [], 0
        self.restored_on = ""
        self._set_clock()

    def _set_clock(self):
        self.machine.sleep(int((START + timedelta(self.day)).timestamp() - time.time()))

    def add_job(self, name, schedule, **more):
        job = {"name": name, "schedule": schedule, "timezone": ZONE.key, "overlap": "allow"}
        misfire = {"policy": "run_all", "window_seconds": 3 * 86400}
        script = SCRIPT.format(file=self.written)
        self["n1"].post("/api/v1/jobs", job | {"script": script, "misfire": misfire} | more)
        self.jobs.append(name)

    def pass_days(self, count):
        for _ in range(count):
            self.day += 1
            self._set_clock()
            wait_for(self._has_caught_up, 600, f"day {self.day}")

    def _has_caught_up(self):
        def items(path):
            return self.alive()[0].call("GET", f"/api/v1/{path}").json().get("items")

        newest = items(f"runs?job={self.jobs[0]}&limit=1")
        is_decided = newest and newest[0]["nominal_time"] >= f"{START + timedelta(self.day):%FT%H}"
        return is_decided and items("runs?state=pending&state=running&limit=1") == []

    def by_scripts(self):
        lines = map(str.split, self.written.read_text().splitlines())
        return Counter(
            (job, str(datetime.fromisoformat(at).astimezone(ZONE).date()), state)
            for job, at, state in lines
        )

    def by_totals(self, node):
        states = ("succeeded", "failed", "timed_out", "lost", "missed", "killed", "skipped")
        return {
            (job, day["date"], state): day[state]
            for job in self.jobs
            for day in node.get(f"/api/v1/jobs/{job}/totals")["items"]
            for state in states
            if day[state] and day["is_complete"] != (day["date"] == self.restored_on)
        }

    def check(self):
        self.wait_ready()
        wait_for(
            lambda: all(self.by_totals(it) == self.by_scripts() for it in self.nodes),
            what="the totals of every member",
        )

    def live_through(self, quarter_days):
        """Let four times that many days pass, with a crash, a replaced member and a restore."""
        self.pass_days(quarter_days)
        for node in self.nodes:
            node.kill()
        self.start_nodes()
        self.check()
        self.pass_days(quarter_days)
        self.followers()[0].stop()
        self.pass_days(quarter_days)
        self.start_nodes()
        self.check()
        self.pass_days(quarter_days)
        self.wipe(self["n3"])
        self.start_nodes()
        self.check()
        self.logs_before_restore = [it.log.read_text() for it in self.nodes]
        self.restore()
        self.check()

    def restore(self):
        first, file = self["n1"], str(self.directory / "backup")
        assert command(self, "cluster", "backup", "--ledger", file).returncode == 0
        self.wipe(*self.nodes)
        self.restored_on = f"{START + timedelta(self.day):%F}"
        where = ["--data-dir", str(first.data_dir), "--name", "n1", "--raft", first.raft]
        where += ["--http", first.url.rpartition("/")[2], *first._arguments]
        subprocess.run(
            [sys.executable, "-m", "croncord", "cluster", "restore", file, *where],
            env=os.environ | self.machine.environment,
            check=True,
        )
        self.start_nodes()


def test_totals_outlive_records_members_and_the_cluster(tmp_path):
    with CountedFleet(tmp_path) as fleet:
        fleet.add_job("often", "0 */2 * * *", retention={"runs": 2, "failures": 0})
        fleet.add_job("nightly", "30 0 * * *")
        fleet.live_through(1)
        assert fleet.by_scripts().total() == 4 * 13
        assert len(fleet["n2"].get("/api/v1/runs?job=often")["items"]) < 20
        assert not any("missing on all nodes" in it for it in fleet.logs_before_restore)
        shown = json.loads(command(fleet, "job", "totals", "often", "--json").stdout)
        assert shown == fleet["n2"].get("/api/v1/jobs/often/totals")
        assert "2040-07-01 Sun" in command(fleet, "job", "totals", "nightly").stdout
