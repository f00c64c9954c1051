"""A busy three-host cluster of the latest release is upgraded with `apt install` alone.

The fixture performs the upgrade. The tests judge it by what the scripts wrote and what the channels
received, and run in the order in which they stand here.
"""

import json
import shlex
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from typing import NamedTuple

import pytest

from croncord.domain.feature_level import LEVEL
from tests.support.manual import blocks
from tests.support.releases import releases
from tests.support.system import recorded_entries as recorded
from tests.support.system.recorded_entries import now, records_of
from tests.support.system.ssh_hosts import ENDED, Shell, wait_for
from tests.support.system.webhook_host import received, start_webhook
from tests.testbed import builds

pytestmark = pytest.mark.slow

SECOND = timedelta(seconds=1)
ON_TIME = 15 * SECOND
"""The longest delay of a start, not counting restarts."""
NOTE = b"""#!/bin/sh
run=${CRONCORD_RUN_ID:-none}  # the service of an adopted timer has no run ID
echo "$1 $CRONCORD_NOMINAL_TIME $(date -u +%FT%T.%6NZ) $run $(id -un)" >>/var/lib/starts
"""
LONG = "echo before; until [ -e /var/lib/finish ]; do sleep 1; done; echo after"
PERIODIC = {
    "frequent": (5, ""),
    "pinned": (5, "--node node3"),
    "everywhere": (5, "--every-node"),
    "each-second": (1, "--every-node --overlap allow --keep-runs 10000"),
}
"""The interval in seconds and the options of each job. The last is due in the shortest restart."""
EVERY_NODE = ("everywhere", "each-second")
FAILING = {"broken-pinned": "--node node3", "broken-on-one": "--every-node"}
ACKNOWLEDGED = {
    "known-manual": "",
    "known-yearly": "--schedule @yearly",
    "known-repeating": "--schedule '@every 10s'",
}
"""Jobs that never succeed, and whose failures are acknowledged before the upgrade."""
ACKNOWLEDGMENT_NOTE = "Known fault"
CHANNELS = {"chat": "slack", "hook": "webhook"}
SLOW_START = """
mkdir -p /run/systemd/system/croncord.service.d
cat >/run/systemd/system/croncord.service.d/slow.conf <<END
[Service]
ExecStartPre=sh -c 'until [ -e /run/may-start ]; do sleep 0.1; done'
END
"""


class Start(NamedTuple):
    """A line that a script wrote."""

    job: str
    node: str
    due: datetime
    at: datetime
    run: str
    user: str


class Restart(NamedTuple):
    node: str
    stopped_at: datetime
    ready_at: datetime


class Cluster:
    """node1 and node2 have `--run-as root`, which adoption needs. node3 has the package's user."""

    def __init__(self, lab):
        self.hosts = [Shell(lab, host) for host in lab.hosts]
        self.first, self.adopting = self.hosts[0], self.hosts[:2]
        self.entries, self.entry_jobs = [], {}
        self.restarts = []
        self.phases = {}
        """When each phase began."""
        self.earlier_messages = {}

    def install_old_release(self, old):
        new = builds.package()

        def install(host):
            if host in self.adopting:
                recorded.prepare(host)
                note = '[ $by != job ] || /usr/local/bin/note "$1"'
                host(f"echo '{note}' >>/usr/local/bin/record")
            host.put("/usr/local/bin/note", NOTE)
            host("chmod 755 /usr/local/bin/note; install -m 666 /dev/null /var/lib/starts")
            host.install(blocks("start/install.md", "Install the package")[0], old)
            host.put("croncord_new.deb", new.read_bytes())

        in_parallel(install, self.hosts)
        for host in self.adopting:  # distinct names, because the hosts adopt at the same time
            self.entries += recorded.of_each_kind([host], host.name)
        (init,) = blocks("start/install.md", "Start the first node")
        tokens = blocks("start/add-nodes.md", "Join the hosts")[1]
        self.first(init)
        for host in self.hosts[1:]:
            host(self.first(tokens.splitlines()[0]).stdout)
        for host in self.adopting:
            host(blocks("start/move-from-cron.md", "Allow other users")[0])
            self.wait_until_ready(host)

    def adopt(self):
        adopt = blocks("start/move-from-cron.md", "Adopt them")[0].splitlines()[1]

        def adopt_on(host):
            host(f"echo '@yearly root /bin/true {host.name}' >/etc/cron.d/canary")
            host(f"{adopt.replace('web1', host.name)} --yes")
            for item in host.json(f"discover list --node {host.name}")["items"]:
                self.entry_jobs[host.name, item["command"]] = item["job"]

        wait_for(lambda: all(records_of(self.entries).values()), 90, "cron and systemd")
        in_parallel(adopt_on, self.adopting)
        recorded.wait_for_next_runs(self.entries)

    def create_jobs(self):
        url = start_webhook(self.first)
        for name, kind in CHANNELS.items():
            channel = f"croncord notification set-channel {name} {kind} --default"
            self.first(f"{channel} --address {url}/{name}")
        self.hosts[2]("touch /var/lib/fault")
        for name, options in FAILING.items():
            self.create(name, options, "test ! -e /var/lib/fault")
        for name, options in ACKNOWLEDGED.items():
            # A chat would get further failures with the same cause only after ten minutes.
            script = f"echo ERROR: no {name.removeprefix('known-')} data; exit 1"
            self.create(name, f"--node node3 {options}", script)
        self.create("long", "--every-node", LONG)
        for name in (*FAILING, *ACKNOWLEDGED, "long"):
            self.first(f"croncord job run {name}")
        self.create("paused", "--schedule '@every 10s' --expect-within 1m --paused")
        for name, (seconds, options) in PERIODIC.items():
            self.create(name, f"--schedule '@every {seconds}s' --expect-within 2m {options}")

    def create(self, name, options, script=""):
        command = shlex.quote(f"/usr/local/bin/note {name}; {script}")
        self.first(f"croncord job create {name} {options} --command {command}")

    def upgrade(self, host):
        """Under a leader of the new release, the node stays down until a run has become due."""
        others = [it for it in self.hosts if it is not host]
        upgraded = {it.node for it in self.restarts}
        is_last = len(upgraded) == len(others)
        if is_last:
            host(SLOW_START)
        command = blocks("start/upgrade.md", "Upgrade")[0].splitlines()[1]
        with ThreadPoolExecutor() as pool:
            installing = pool.submit(host, command.replace("…", "new"))
            if is_last:
                self.wait_for_state(others[0], host, "down")
                self.wait_for_run_on(others[0])
                host("touch /run/may-start")
            assert "failed" not in installing.result().stdout
        self.wait_until_ready(host)
        self.wait_for_state(others[0], host, "up")
        stopped_at, ready_at = (unit_time(host, it) for it in ("ActiveExit", "ActiveEnter"))
        self.restarts.append(Restart(host.name, stopped_at, ready_at))

    def wait_for_state(self, observer, host, state):
        def has_state():
            nodes = get(observer, "/api/v1/nodes").get("items", ())
            return any((it["name"], it["state"]) == (host.name, state) for it in nodes)

        wait_for(has_state, 240, f"{host.name} to be {state}")

    def feature_level(self):
        return get(self.first, "/api/v1/cluster").get("level", {}).get("agreed", 0)

    def wait_until_ready(self, host):
        wait_for(lambda: curl(host, "/readyz"), 120, f"{host.name} to be ready")

    def wait_for_run_on(self, host):
        since = now() + SECOND  # the leader decides a second ahead

        def has_run():
            return any(it.due > since for it in self.starts("everywhere", [host]))

        wait_for(has_run, 60, f"a run on {host.name}")

    def wait_for_periodic_runs(self):
        since = now()

        def have_run():
            found = {(it.job, it.node) for it in self.starts() if it.due > since}
            everywhere = {(job, host.name) for job in EVERY_NODE for host in self.hosts}
            return everywhere <= found and PERIODIC.keys() <= {job for job, _ in found}

        wait_for(have_run, 90, "the periodic jobs")

    def starts(self, job=None, hosts=()):
        return [
            Start(name, host.name, datetime.fromisoformat(due), datetime.fromisoformat(at), *rest)
            for host in hosts or self.hosts
            for line in host.get("/var/lib/starts").decode().splitlines()
            for name, due, at, *rest in [line.split()]
            if job in (None, name)
        ]

    def history(self, job):
        """Return the records up to the end of the last phase, once all have a result."""

        def finished():
            runs = self.first.json(f"run list --job {job} --limit 10000")
            runs = [it for it in runs if due_of(it) < self.phases["end"]]
            return all(it["state"] in ENDED for it in runs) and runs

        return wait_for(finished, 90, f"the results of {job}")

    def messages(self, channel):
        """Return what a channel has received since the upgrade began."""
        return received(self.first, channel)[len(self.earlier_messages.get(channel, ())) :]

    def events(self):
        return [(it["event"], (it.get("job") or {}).get("name")) for it in self.messages("hook")]

    @property
    def canaries(self):
        return [self.entry_jobs[it.name, f"/bin/true {it.name}"] for it in self.adopting]


def in_parallel(function, items):
    with ThreadPoolExecutor() as pool:
        list(pool.map(function, items))


def curl(host, path):
    """Return a response's body, or nothing after an error. Polling with the CLI costs much more."""
    options = '-sf -m 10 --cacert ca.pem -H "Authorization: Bearer $(cat admin.token)"'
    return host(f'cd /var/lib/croncord; curl {options} "$(cat address){path}" || true').stdout


def get(host, path):
    return json.loads(curl(host, path) or "{}")


def unit_time(host, name):
    shown = host(f"systemctl show croncord --value -p {name}Timestamp --timestamp=us+utc").stdout
    return datetime.fromisoformat(" ".join(shown.split()[1:3])).replace(tzinfo=UTC)


def due_of(run):
    return datetime.fromisoformat(run["nominal_time"])


@pytest.fixture(scope="module")
def old_cluster(lab):
    cluster = Cluster(lab)
    cluster.install_old_release(builds.latest_package())
    cluster.phases["old release"] = now()
    in_parallel(lambda step: step(), [cluster.adopt, cluster.create_jobs])
    cluster.wait_for_periodic_runs()
    wait_for(lambda: len(cluster.starts("long")) == 3, 60, "the long runs")
    failed = [*FAILING, *ACKNOWLEDGED]

    def have_alerted():
        return all(job in str(cluster.messages(it)) for job in failed for it in CHANNELS)

    wait_for(have_alerted, 120, "alerts")
    assert set(cluster.events()) == {("failure", it) for it in failed}
    for job in ACKNOWLEDGED:
        cluster.first(f"croncord failure acknowledge --job {job} --note '{ACKNOWLEDGMENT_NOTE}'")
    cluster.earlier_messages = {it: cluster.messages(it) for it in CHANNELS}
    return cluster


@pytest.fixture(scope="module")
def cluster(old_cluster):
    cluster, first = old_cluster, old_cluster.first
    status = get(first, "/api/v1/cluster")
    assert status["level"]["agreed"] == releases()[-1].level
    for host in sorted(cluster.hosts, key=lambda it: it.name == status["leader"]):
        cluster.phases[f"upgrade of {host.name}"] = now()
        cluster.upgrade(host)
        cluster.wait_for_periodic_runs()
    wait_for(lambda: cluster.feature_level() == LEVEL, 60, f"feature level {LEVEL}")
    cluster.phases["upgraded"] = now()
    # The periodic check of a host's entries leaves no trace unless one of them has changed.
    for host in cluster.adopting:
        host("sed -i s/@yearly/@monthly/ /etc/cron.d/canary")
    recorded.wait_for_next_runs(cluster.entries)
    wait_for(lambda: {*cluster.canaries} <= {it for _, it in cluster.events()}, 200, "the checks")
    cluster.phases["end"] = now()
    cluster.wait_for_periodic_runs()
    return cluster


@pytest.fixture(scope="module")
def histories(cluster):
    return {job: cluster.history(job) for job in PERIODIC}


def test_a_run_was_due_during_each_restart(cluster):
    starts = cluster.starts("each-second")
    for node, stopped_at, ready_at in cluster.restarts:
        count = sum(it.node == node and stopped_at < it.due < ready_at for it in starts)
        print(f"{node} restarted in {ready_at - stopped_at}, and ran {count} times of that period")  # noqa: T201
        assert count


@pytest.mark.parametrize("job", PERIODIC)
def test_each_scheduled_time_ran_once(cluster, histories, job):
    end, interval = cluster.phases["end"], PERIODIC[job][0] * SECOND
    starts = [it for it in cluster.starts(job) if it.due < end]
    runs = histories[job]
    assert not [(it["nominal_time"], it["detail"]) for it in runs if it["state"] != "succeeded"]
    assert sorted((it.run, it.node) for it in starts) == sorted(
        (it["id"], it["node"]) for it in runs
    )

    names = [host.name for host in cluster.hosts]
    for nodes in [[it] for it in names] if job in EVERY_NODE else [names]:
        due = sorted(it.due for it in starts if it.node in nodes)
        assert {later - earlier for earlier, later in pairwise(due)} == {interval}
        assert due[0] < cluster.restarts[0].stopped_at
        assert due[-1] >= end - interval


def test_the_pinned_job_kept_its_node_and_user(cluster):
    assert {(it.node, it.user) for it in cluster.starts("pinned")} == {("node3", "croncord")}


def test_each_adopted_entry_ran_once_a_minute(cluster):
    for entry in cluster.entries:
        runs = cluster.history(cluster.entry_jobs[entry.host.name, entry.command])
        records = [it for it in records_of([entry])[entry] if it.minute < cluster.phases["end"]]
        assert not recorded.minutes_without_run(records), (entry, records)
        assert recorded.owners(records) == [entry.scheduler, "job"]
        assert {it.user for it in records} == {entry.user}
        expected = [(it.minute, "succeeded") for it in records if it.started_by == "job"]
        assert sorted((due_of(it), it["state"]) for it in runs) == expected


def test_runs_started_on_time_in_each_phase(cluster):
    def delay(start):
        overlaps = (
            min(start.at, it.ready_at) - max(start.due, it.stopped_at) for it in cluster.restarts
        )
        return start.at - start.due - sum((max(it, timedelta()) for it in overlaps), timedelta())

    all_starts = cluster.starts()
    for (phase, since), (_, until) in pairwise(cluster.phases.items()):
        starts = [it for it in all_starts if since <= it.due < until]
        late = sorted((it.at - it.due).total_seconds() for it in starts)
        print(f"{phase}: {len(late)} runs, median delay {late[len(late) // 2]} s, max {late[-1]} s")  # noqa: T201
        assert not [it for it in starts if not -SECOND < delay(it) <= ON_TIME], phase


def test_the_paused_job_never_ran(cluster):
    assert not cluster.starts("paused")
    assert {(it["state"], it["reason"]) for it in cluster.history("paused")} == {
        ("skipped", "paused")
    }


def test_long_runs_continued_and_kept_their_logs(cluster):
    assert [it["state"] for it in cluster.first.json("run list --job long")] == ["running"] * 3
    for host in cluster.hosts:
        host("touch /var/lib/finish")
    runs = cluster.history("long")
    expected = sorted((it.run, it.node, "succeeded") for it in cluster.starts("long"))
    assert sorted((it["id"], it["node"], it["state"]) for it in runs) == expected
    for run in runs:
        assert cluster.first(f"croncord run logs {run['id']}").stdout == "before\nafter\n"


def test_the_upgrade_has_opened_no_problem_and_closed_none(cluster):
    expected = [("failure", it) for it in FAILING] + [("adoption", it) for it in cluster.canaries]
    problems = cluster.first.json("problem list")
    found = [(it["kind"], it["name"]) for it in problems if not it["acknowledged_by"]]
    assert sorted(found) == sorted(expected)
    acknowledged = {it["name"]: it["note"] for it in problems if it["acknowledged_by"]}
    assert acknowledged == dict.fromkeys(ACKNOWLEDGED, ACKNOWLEDGMENT_NOTE)


def test_channels_got_only_true_alerts_and_their_recoveries(cluster):
    cluster.hosts[2]("rm /var/lib/fault; croncord failure rerun --all")

    def headlines(channel):
        found = (it["text"].splitlines()[0] for it in cluster.messages(channel))
        if channel == "hook":  # it gets an event for each failed run, also an acknowledged one
            found = (it for it in found if not it.startswith("CronCord: known-repeating failed"))
        return list(found)

    def have_recovered():
        return all(job in str(cluster.messages(it)) for job in FAILING for it in CHANNELS)

    wait_for(have_recovered, 90, "the recoveries")
    expected = [f"CronCord: {job} recovered." for job in FAILING]
    for job, host in zip(cluster.canaries, cluster.adopting, strict=True):
        expected.append(f"CronCord: {job} no longer matches its entry on {host.name}.")
    for channel in CHANNELS:
        assert sorted(headlines(channel)) == sorted(expected), channel
    for it in (it for it in cluster.messages("hook") if it["job"]["name"] in FAILING):
        assert datetime.fromisoformat(it["problem_since"]) < cluster.restarts[0].stopped_at


def test_doctor_warns_only_of_known_failures(cluster):
    cluster.first(f"croncord discover keep {shlex.join(cluster.canaries)} --yes")
    assert {it["name"] for it in cluster.first.json("problem list")} == {*ACKNOWLEDGED}
    lines = cluster.first("croncord doctor").stdout.splitlines()
    # The hosts share this machine's disk.
    warnings = [it for it in lines if it.startswith("warn") and it.split()[1] != "disks"]
    (failing,) = [it for it in warnings if it.endswith("have not recovered yet")]
    assert failing.count("(failed)") == len(ACKNOWLEDGED)
    assert warnings == [failing]
