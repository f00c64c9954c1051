"""A cluster of the latest release is upgraded while workers and autonomous jobs run every second."""

import time
from collections import Counter, defaultdict
from datetime import datetime
from typing import NamedTuple

import pytest

from croncord import __version__
from croncord.domain.feature_level import LEVEL
from tests.support.nodes.fleet import FleetNode, free_ports, is_active, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet
from tests.support.nodes.mixed_fleet import ON_TIME_RUNS, PATIENCE, MixedFleet
from tests.support.releases import release_at, releases
from tests.support.servers.notification_sinks import http_sink

pytestmark = pytest.mark.cluster

LATEST = releases()[-1]
NOW = None
"""The present code."""
SCRIPT = """
echo $CRONCORD_NOMINAL_TIME $EPOCHREALTIME $CRONCORD_NODE $CRONCORD_FENCE {version} >>{file}
echo $CRONCORD_RUN_ID
"""


class Start(NamedTuple):
    """A line that a script wrote."""

    due: float
    delay: float
    node: str
    is_autonomous: bool
    version: int


class Job:
    """Runs every second on one node. Each version of its script writes its own number."""

    def __init__(self, fleet, name, node, **fields):
        self.fleet, self.name, self.node, self.version = fleet, name, node, 1
        self.path, self.file = f"/api/v1/jobs/{name}", fleet.directory / f"{name}.starts"
        self.file.touch()
        self.fields = {"name": name, "schedule": "* * * * * *", "overlap": "allow", **fields}
        self.fields["target"] = {"nodes": [node.name]}
        self.is_autonomous = fields.get("autonomous", False)
        self.api.post("/api/v1/jobs", self.definition())

    @property
    def api(self):
        return self.fleet.alive()[0]

    def definition(self):
        return self.fields | {"script": SCRIPT.format(version=self.version, file=self.file)}

    def edit(self):
        self.version += 1
        assert self.api.change("PUT", self.path, self.definition())["version"] == self.version

    def starts(self):
        return [
            Start(seconds(due), float(at) - seconds(due), node, fence == "0", int(version))
            for due, at, node, fence, version in map(str.split, self.file.read_text().splitlines())
        ]

    def check_on_time(self, since):
        """Wait for a series of the current version's runs that started within their own second."""
        expected = (self.node.name, self.is_autonomous, self.version)

        def has_series():
            on_time = {
                it.due
                for it in self.starts()
                if it.due > since and abs(it.delay) < 1
                if (it.node, it.is_autonomous, it.version) == expected
            }
            return any(all(at + n in on_time for n in range(ON_TIME_RUNS)) for at in on_time)

        wait_for(has_series, PATIENCE, f"version {self.version} of {self.name} to run on time")

    def records(self):
        found, cursor = [], ""
        while cursor is not None:
            page = self.api.get(f"/api/v1/runs?job={self.name}&limit=500&cursor={cursor}")
            found += page["items"]
            cursor = page["next_cursor"]
        return found

    def finish(self):
        """Pause the job, and compare its records with the starts. Return the missed times."""
        self.api.post(f"{self.path}/pause")
        wait_for(lambda: not self.api.get(self.path).get("unconfirmed_nodes"), what="the pause")
        wait_for(lambda: not any(map(is_active, self.records())), what="the last results")
        starts, records = self.starts(), self.records()
        succeeded = [it for it in records if it["state"] == "succeeded"]
        assert sorted((it.due, it.node, it.version) for it in starts) == sorted(
            (seconds(it["nominal_time"]), it["node"], it["job_version"]) for it in succeeded
        )
        first, last = (int(bound(it.due for it in starts)) for bound in (min, max))
        records = [it for it in records if first <= seconds(it["nominal_time"]) <= last]
        times = Counter(seconds(it["nominal_time"]) for it in records)
        assert times == Counter(range(first, last + 1)), "one record for each second"
        assert [it for it in records if it["state"] not in ("succeeded", "missed")] == []
        for run in succeeded:
            log = self.api.call("GET", f"/api/v1/runs/{run['id']}/log").body.decode()
            assert log == f"{run['id']}\n"
        return [seconds(it["nominal_time"]) for it in records if it["state"] == "missed"]


class FleetWithWorkers(MixedFleet):
    """Three members and two workers, with an autonomous job on one of each."""

    workers = ()

    def settle(self):
        super().settle()
        token = self["n1"].post("/api/v1/cluster/join-token", {"role": "worker", "uses": 2})
        (self.directory / "join-token").write_text(token["token"])
        arguments = ["--role", "worker", "--join-token-file", str(self.directory / "join-token")]
        arguments += [word for node in self.nodes for word in ("--join", node.url)]
        self.workers = [FleetNode(self, name, *free_ports(2), arguments) for name in ("w1", "w2")]
        for worker in self.workers:
            worker.release = LATEST
            worker.start()
        for worker in self.workers:
            wait_until_up(self["n1"], worker)
        self.jobs = [
            Job(self, "on-worker", self.workers[0], autonomous=True),
            Job(self, "on-member", self["n1"], autonomous=True),
            Job(self, "assigned", self.workers[1], misfire={"policy": "run_all"}),
        ]
        self.restarts = defaultdict(list)
        """When each node was stopped, and when its jobs ran on time again."""

    def wait_ready(self, seconds=PATIENCE):
        for node in self.alive():
            wait_for(node.is_ready, seconds, f"{node.name} to be ready")

    def upgrade(self, node, release=NOW):
        stopped_at = time.time()
        if node in self.workers:
            assert node.stop() == 0
            node.release = release
            node.start()
            wait_until_up(self["n1"], node)
        else:
            self.restart(node, release)
        for job in self.jobs:
            if job.node is node:
                job.check_on_time(time.time())
        self.restarts[node].append((stopped_at, time.time()))

    def check_phase(self, level, *leaders):
        """Edit the jobs under one of these leaders, and wait until all jobs run on time."""
        wait_for(lambda: level_of(self["n1"]) == level, PATIENCE, f"feature level {level}")
        self.lead(*leaders)
        since = time.time()
        for job in self.jobs:
            job.edit()
        self.check_on_time(*leaders)
        for job in self.jobs:
            job.check_on_time(since)

    def finish(self):
        for job in self.jobs:
            missed = job.finish()
            if job.is_autonomous:  # it has no daemon to start it while its own node restarts
                for stopped_at, recovered_at in self.restarts[job.node]:
                    missed = [it for it in missed if not stopped_at - 1 <= it <= recovered_at]
            assert missed == [], job.name
        super().finish()


def seconds(text):
    return datetime.fromisoformat(text).timestamp()


def level_of(member):
    return member.get("/api/v1/cluster")["level"]["agreed"]


def wait_until_up(member, worker):
    expected = ("up", worker.release.version if worker.release else __version__)

    def is_up():
        view = member.call("GET", f"/api/v1/nodes/{worker.name}").json()
        return (view.get("state"), view.get("version")) == expected

    wait_for(is_up, PATIENCE, f"{worker.name} to be {expected}")


@pytest.fixture
def fleet(tmp_path):
    with http_sink() as sink, FleetWithWorkers(tmp_path, LATEST, sink) as running:
        running.settle()
        running.check_phase(LATEST.level, *running.nodes)
        yield running


def upgrade_members(fleet):
    """Upgrade all but one, under an old and a new leader. Return the last."""
    first, second, last = fleet.nodes
    fleet.upgrade(first)
    fleet.check_phase(LATEST.level, second, last)
    fleet.upgrade(second)
    fleet.check_phase(LATEST.level, first, second)
    return last


def test_members_are_upgraded_before_workers(fleet):
    fleet.upgrade(upgrade_members(fleet))
    for worker in reversed(fleet.workers):
        fleet.check_phase(LATEST.level, *fleet.nodes)
        fleet.upgrade(worker)
    fleet.check_phase(LEVEL, *fleet.nodes)
    fleet.finish()
    fleet.check_states()


def test_workers_are_upgraded_before_members(fleet):
    for worker in fleet.workers:
        fleet.upgrade(worker)
    fleet.check_phase(LATEST.level, *fleet.nodes)
    fleet.upgrade(upgrade_members(fleet))
    fleet.check_phase(LEVEL, *fleet.nodes)
    fleet.finish()
    fleet.check_states()


def test_a_cluster_with_an_old_log_is_upgraded_and_rolled_back(tmp_path):
    with http_sink() as sink:
        fleet = FleetWithWorkers(tmp_path, release_at(3), sink).running(FleetNode.PROGRAM)
        with fleet:  # no snapshot is due, so each journal begins at the first level
            fleet["n1"].post("/api/v1/jobs", {"name": "ancient", "script": "true"})
            fleet.wait_run(fleet["n1"].post("/api/v1/jobs/ancient/run")["id"])
            fleet.upgrade_together(LATEST)
            fleet.settle()
            fleet["n1"].post("/api/v1/cluster/hold-level")

            fleet.upgrade(upgrade_members(fleet))
            for worker in fleet.workers:
                fleet.upgrade(worker)
            fleet.check_phase(LATEST.level, *fleet.nodes)
            assert all("converted the data" in it.log.read_text() for it in fleet.nodes)

            for node in (*fleet.workers, *fleet.nodes):
                fleet.upgrade(node, LATEST)
            fleet.check_phase(LATEST.level, *fleet.nodes)
            assert fleet["n1"].get("/api/v1/jobs/ancient")["state"] == "succeeded"
            assert fleet["n1"].get("/api/v1/audit/verify")["intact"]
            fleet.finish()
            fleet.check_states()


@pytest.mark.parametrize("release", [LATEST, NOW], ids=["old-worker", "new-worker"])
def test_unreported_runs_of_an_edited_job_are_recorded_after_the_upgrade(tmp_path, release):
    fleet = GrowingFleet(tmp_path)
    member = fleet["n1"]
    member.release = LATEST
    with fleet:
        wait_for(lambda: level_of(member) == LATEST.level, what="the release's feature level")
        worker = fleet.machine("w1", "--role", "worker")
        fleet.give(worker, fleet.make_token(role="worker", name="w1")["token"])
        worker.release = LATEST
        worker.start()
        wait_until_up(member, worker)
        job = Job(fleet, "on-worker", worker, autonomous=True)
        job.edit()
        job.check_on_time(time.time())

        def edit_before_the_reports():
            assert member.stop() == 0
            job.check_on_time(time.time())
            assert worker.stop() == 0
            member.release, worker.release = NOW, release
            member.start()
            wait_for(member.is_ready, what="the member")
            job.edit()
            job.edit()
            worker.start()
            job.check_on_time(time.time())

        edit_before_the_reports()
        wait_for(
            lambda: level_of(member) == (release.level if release else LEVEL), what="the level"
        )
        edit_before_the_reports()
        job.finish()
