"""Adopted entries beside a twin under real cron, on a member and a worker, through outages.

The tests run in the order in which they stand here. Each takes a few whole minutes.
"""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import pytest

from tests import ROOT
from tests.support.manual import blocks
from tests.support.system import recorded_entries as recorded
from tests.support.system.recorded_entries import MINUTE, as_timer, in_cron_d, now, records_of
from tests.support.system.ssh_hosts import Shell, wait_for

pytestmark = pytest.mark.slow

HOSTS = 4
SHIM = ROOT / "croncord/node/compiled"
PRINT_TIME = 'echo "ran for $CRONCORD_NOMINAL_TIME"'


class Twins:
    """The adopted entries of one host, and the line that its cron keeps."""

    def __init__(self, host, admin):
        self.host, self.admin = host, admin
        self._checked = set()
        self.adopted = [in_cron_d(host, "line"), as_timer(host, "timer")]
        adopt = blocks("start/move-from-cron.md", "Adopt them")[0].splitlines()[1]
        admin(f"{adopt.replace('web1', host.name)} --yes")
        listed = admin.json(f"discover list --node {host.name}")["items"]
        self.jobs = {it["command"]: it["job"] for it in listed}
        self.twin = in_cron_d(host, "twin")

    def wait_for_run_after(self, minute):
        def have_run():
            found = records_of([self.twin, *self.adopted]).values()
            return all(records and records[-1].minute > minute for records in found)

        until = int((minute + MINUTE).timestamp())
        self.host(f"while [ $(date +%s) -lt {until} ]; do sleep 1; done")
        wait_for(have_run, 50, f"the runs on {self.host.name} after {minute}")

    def last_minute(self):
        shown = datetime.fromisoformat(self.host("date -u +%FT%H:%MZ").stdout.strip())
        return max([shown, *(it.minute for it in records_of([self.twin])[self.twin])])

    def assert_ran_like_twin(self):
        expected = {it.minute for it in records_of([self.twin])[self.twin]}
        self.wait_for_run_after(max(expected) - MINUTE)
        for entry, records in records_of(self.adopted).items():
            minutes = [it.minute for it in records]
            assert len(minutes) == len(set(minutes)), (entry, records)
            assert expected <= set(minutes), (entry, records)

    def assert_history_is_complete(self):
        for entry, records in records_of(self.adopted).items():
            started = {it.minute for it in records if it.started_by == "job"}
            runs = self._wait_for_successes(self.jobs[entry.command], started)
            assert sorted(map(minute_of, runs)) == sorted(started)
            for run in (it for it in runs if it["id"] not in self._checked):
                self._checked.add(run["id"])
                log = self.admin(f"croncord run logs {run['id']}").stdout
                assert f"ran for {minute_of(run):%FT%H:%M}" in log, run

    def _wait_for_successes(self, job, minutes):
        runs = []

        def have_succeeded():
            listed = self.admin.json(f"run list --job {job} --limit 100")
            runs[:] = [it for it in listed if minute_of(it) in minutes]
            return {minute_of(it) for it in runs if it["state"] == "succeeded"} == minutes

        try:
            wait_for(have_succeeded, 180, "the results")
        except AssertionError:
            pytest.fail(f"{job} ran at {sorted(minutes)}, but has the records {runs}")
        return runs


class Cluster:
    def __init__(self, lab):
        self.lab = lab
        self.hosts = [Shell(lab, host) for host in lab.hosts]
        self.first, self.second, self.member, self.worker = self.hosts
        self.twins = []

    def wait_until_up(self):
        def are_up():
            listed = self.first("croncord node list --json || true").stdout
            return listed.count('"state": "up"') == HOSTS

        wait_for(are_up, 180, "all nodes")

    def cut_off(self):
        """The majority's rules keep the others cut off after their reboot."""
        for host in (self.member, self.worker):
            self.lab.cut(host, self.first)
            self.lab.cut(host, self.second)

    def power(self, action, *hosts):
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda it: self.lab.run(action, it.name), hosts))

    def wait_for_next_runs(self, *hosts):
        """Return when the scripts have ended, so that a power cut interrupts none."""
        minutes = {it: it.last_minute() for it in self.twins if it.host in (hosts or self.hosts)}
        for twins, minute in minutes.items():
            twins.wait_for_run_after(minute)
            twins.assert_ran_like_twin()
            twins.host("timeout 50 sh -c 'while pgrep -f [s]ystemd_service.py; do sleep 1; done'")

    def assert_recovers(self):
        self.lab.heal()
        self.wait_until_up()
        for twins in self.twins:
            twins.assert_ran_like_twin()
            twins.assert_history_is_complete()


def minute_of(run):
    return datetime.fromisoformat(run["nominal_time"])


@pytest.fixture(scope="module")
def cluster(lab):
    cluster = Cluster(lab)
    first, with_entries = cluster.first, (cluster.member, cluster.worker)

    def install(host):
        if host in with_entries:
            recorded.prepare(host)
            host(f"echo '{PRINT_TIME}' >>/usr/local/bin/record")
        host.install(blocks("start/install.md", "Install the package")[0])

    (init,) = blocks("start/install.md", "Start the first node")
    tokens = blocks("start/add-nodes.md", "Join the hosts")[1]
    for_member, for_worker = tokens.splitlines()
    with ThreadPoolExecutor() as pool:
        list(pool.map(install, cluster.hosts))
        first(init)
        for host in cluster.hosts[1:]:
            host(first(for_worker if host is cluster.worker else for_member).stdout)
        for host in with_entries:
            host(blocks("start/move-from-cron.md", "Allow other users")[0])
        cluster.wait_until_up()
        cluster.twins = list(pool.map(lambda it: Twins(it, first), with_entries))
    cluster.wait_for_next_runs()
    return cluster


def test_partition_and_reboot_while_cut_off(cluster):
    cluster.cut_off()
    cluster.wait_for_next_runs()
    cluster.power("kill", cluster.member, cluster.worker)
    cluster.power("boot", cluster.member, cluster.worker)
    cluster.wait_for_next_runs()
    assert "lost" in {it["state"] for it in cluster.first.json("run list")}
    cluster.assert_recovers()


def test_lost_quorum_and_then_all_members_off(cluster):
    cluster.power("kill", cluster.first, cluster.second)
    cluster.wait_for_next_runs()
    cluster.power("kill", cluster.member, cluster.worker)
    cluster.power("boot", cluster.worker)
    cluster.wait_for_next_runs(cluster.worker)
    cluster.power("boot", cluster.first, cluster.second, cluster.member)
    cluster.assert_recovers()


def shift_clock(host, seconds, directory):
    """Give cron, the node and their scripts another time. The kernel's clock is shared."""
    build = ["cc", "-O2", f"-DSHIFT_SECONDS={seconds}", "-o", directory / "built"]
    build.append(ROOT / "tests/support/system/shifted_clock.c")
    for name, options in {
        "shifted.so": ["-shared", "-fPIC"],
        "shim": ["-DSTATIC", "-static", *SHIM.glob("*.c")],
    }.items():
        subprocess.run([*build, *options], check=True)
        host.put(name, (directory / "built").read_bytes())
    host("""
        systemctl stop cron croncord
        chmod 755 shim shifted.so
        mv shim "$(find /usr/lib/croncord -name 'zygote-*')"
        mv shifted.so /usr/lib; echo /usr/lib/shifted.so >/etc/ld.so.preload
        systemctl start cron; systemctl start --no-block croncord
    """)


def test_wrong_clocks(cluster, tmp_path):
    for seconds in (40, 0):
        shift_clock(cluster.worker, seconds, tmp_path)
        shift_clock(cluster.member, -seconds, tmp_path)
        cluster.wait_for_next_runs()
    cluster.assert_recovers()


def test_local_release_while_cut_off_outlasts_a_reboot(cluster):
    cluster.cut_off()
    with ThreadPoolExecutor() as pool:
        removal = pool.submit(cluster.member, "apt-get remove --yes croncord")
        cluster.worker(f"{blocks('start/move-from-cron.md', 'Undo the move')[1].strip()} --yes")
        removal.result()
    cluster.member.install(blocks("start/install.md", "Install the package")[0])
    cluster.member("systemctl enable croncord")
    wait_for(lambda: 10 <= now().second <= 25, 61, "a moment between two runs")
    cluster.power("kill", cluster.member, cluster.worker)
    cluster.power("boot", cluster.member, cluster.worker)
    cluster.wait_for_next_runs()
    cluster.assert_recovers()

    wait_for(lambda: all(it["paused"] for it in cluster.first.json("job list")), 150, "the pauses")
    for twins in cluster.twins:
        twins.assert_ran_like_twin()
        for entry, records in records_of(twins.adopted).items():
            assert recorded.owners(records)[-2:] == ["job", entry.scheduler]
    assert not cluster.first.json("failure list")
