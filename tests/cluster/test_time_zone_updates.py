"""Two monthly jobs run once and on time after tzdata 2026.1 is replaced, as their scripts record."""

import os
import time
from datetime import datetime

import pytest

from croncord.schedule.zone_files import bundled_release
from tests.support.nodes.fake_clocks import SleepyMachine
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.nodes.tuned_nodes import tuned
from tests.support.releases import release_at
from tests.support.zone_data import write_package

pytestmark = [pytest.mark.cluster, pytest.mark.full]

JOBS = {"casablanca": "Africa/Casablanca", "vancouver": "America/Vancouver"}
OLD_RULES = {"Africa/Casablanca": "Africa/Lagos", "America/Vancouver": "America/Los_Angeles"}
"""Zones with the offsets that tzdata 2026.1 has for these two in January 2040."""


class ZoneFleet(Fleet):
    """Members that start with the old rules on 10 January 2040, each with its own host rules."""

    def __init__(self, directory, count):
        super().__init__(directory, count)
        self.machine, self.written = SleepyMachine(directory), directory / "written"
        real = os.environ.get("CRONCORD_TEST_OLD_TZDATA")  # from `pip install --target`
        self.old_package = real or write_package(directory / "old", "2026a", OLD_RULES)
        self.upgraded = set()
        self.running(tuned({"scheduler.zone_keeper.CHECK_SECONDS": 0.5}))
        self.set_time("10 12:00")

    def set_time(self, text):
        moment = datetime.fromisoformat(f"2040-01-{text}Z")
        self.machine.sleep(int(moment.timestamp() - time.time()) + 1)

    def start_nodes(self):
        for node in (it for it in self.nodes if not it.is_alive):
            path = [str(node.release.source)] if node.release else []
            path += [] if node in self.upgraded else [str(self.old_package)]
            host = self.directory / f"{node.name}.zones"
            node.inside = ["env", f"PYTHONPATH={':'.join(path)}", f"PYTHONTZPATH={host}"]
            node.start(environment=os.environ | self.machine.environment)

    def add_jobs(self):
        script = f'echo "$CRONCORD_JOB $CRONCORD_NOMINAL_TIME" >> {self.written}'
        for name, zone in JOBS.items():
            job = {"name": name, "schedule": "0 6 15 * *", "timezone": zone, "script": script}
            self["n1"].post("/api/v1/jobs", job)
        self["n1"].post("/api/v1/jobs", {"name": "clock", "schedule": "0 * 15 * *", "script": ":"})
        self.wait_next_runs("01-15T05", "01-15T14")

    def upgrade(self, node):
        node.kill()
        node.release = None
        self.upgraded.add(node)
        self.start_nodes()
        self.wait_ready()

    def update_host(self, node):
        (self.directory / f"{node.name}.zones").symlink_to(bundled_release().directory)

    def wait_next_runs(self, *expected):
        def shown(node):
            jobs = (node.call("GET", f"/api/v1/jobs/{it}").json() for it in JOBS)
            return tuple(it.get("next_run", "")[5:13] for it in jobs)

        wait_for(lambda: all(shown(it) == expected for it in self.alive()), what=str(expected))

    def reach(self, hour):
        """Return the hour for which each script ran, after the runs of that hour have ended."""

        def is_done():
            runs = self.alive()[0].call("GET", "/api/v1/runs").json().get("items", [])
            is_decided = any(f"15T{hour:02}" in it["nominal_time"] for it in runs)
            return is_decided and all(it["finished_at"] for it in runs)

        self.leader()
        self.set_time(f"15 {hour:02}:00")
        wait_for(is_done, what=f"the runs of {hour}:00")
        self.written.touch()
        lines = map(str.split, self.written.read_text().splitlines())
        return [(job, datetime.fromisoformat(at).hour) for job, at in lines]

    def check_morning(self):
        assert self.reach(5) == []
        assert self.reach(6) == [("casablanca", 6)]

    def check_afternoon(self):
        assert self.reach(13) == self.reach(14) == [("casablanca", 6), ("vancouver", 13)]
        self.wait_next_runs("02-15T06", "02-15T13")


@pytest.mark.parametrize("update", [ZoneFleet.upgrade, ZoneFleet.update_host])
def test_single_node(tmp_path, update):
    with ZoneFleet(tmp_path, 1) as fleet:
        fleet.add_jobs()
        update(fleet, fleet["n1"])
        fleet.wait_next_runs("01-15T06", "01-15T13")
        fleet.check_morning()
        fleet.check_afternoon()
        assert fleet["n1"].get("/api/v1/nodes")["items"][0]["tzdata"] == bundled_release().version


def test_leaders_with_old_rules_follow_the_newest_member(tmp_path):
    with ZoneFleet(tmp_path, 3) as fleet:
        fleet.add_jobs()
        first = fleet.followers()[0]
        fleet.upgrade(first)
        fleet.wait_next_runs("01-15T06", "01-15T13")
        for node in (first, fleet.leader()):
            if node.is_alive:
                node.kill()
        fleet.nodes.remove(first)  # it stays down, so that the next leader has the old rules
        fleet.start_nodes()
        wait_for(lambda: all(it.is_ready() for it in fleet.nodes))
        fleet.check_morning()
        fleet.nodes.append(first)
        fleet.upgrade(fleet.leader())
        fleet.check_afternoon()


@pytest.mark.parametrize("count", [1, 3])
def test_upgrade_from_a_release_that_stored_no_rules(tmp_path, count):
    fleet = ZoneFleet(tmp_path, count).running(("-m", "croncord"))
    for node in fleet.nodes:
        node.release = release_at(5)
    with fleet:
        fleet.add_jobs()
        fleet.upgraded.update(fleet.nodes)
        fleet.upgrade_together()
        fleet.wait_next_runs("01-15T06", "01-15T13")
        fleet.check_morning()
        fleet.check_afternoon()
