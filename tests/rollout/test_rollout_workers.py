"""Three members and two workers of the latest release are upgraded while the workers run jobs.

The tests build on each other and run in file order.
"""

import json
import shlex
from collections import Counter
from datetime import datetime, timedelta

import pytest

from croncord.domain.feature_level import LEVEL
from tests.support.releases import releases
from tests.support.system.ssh_hosts import wait_for
from tests.testbed import builds

pytestmark = pytest.mark.slow

LATEST = releases()[-1]
JOB_SECRET = "value-of-the-job-secret"
PERIODS = {"node4": 1, "node5": 2}
"""Seconds between the scheduled runs on each worker. The job on node5 uses the secret."""

KILL = "systemctl kill --kill-whom=main --signal=KILL croncord && touch /var/tmp/killed"
KILL_LEADER_AT_NEW_LEVEL = f"""
journalctl --follow --lines=0 --unit=croncord | (grep -q 'feature level is now {LEVEL}' && {KILL})
"""


class Deployment:
    """The hosts and the inventory variables of each."""

    def __init__(self, lab, directory):
        self.lab = lab
        self.first = lab.hosts[0]
        self.members, self.workers = lab.hosts[:3], lab.hosts[3:]
        self.variables = {host.name: {} for host in self.members} | {
            host.name: {"croncord_role": "worker", "croncord_labels": {"team": "a", "disk": "ssd"}}
            for host in self.workers
        }
        self.directory = directory

    def play(self, playbook, *options, **given):
        inventory = self.directory / "roles.json"
        inventory.write_text(json.dumps({"croncord": {"hosts": self.variables}}))
        recap = self.lab.play(playbook, "--inventory", str(inventory), *options, **given)
        assert (recap.failed, recap.unreachable) == (0, 0), recap.output
        return recap

    def call(self, method, path, body=None):
        answer = self.lab.call(self.first, method, f"/api/v1{path}", body)
        assert 200 <= answer.status < 300, answer
        return answer.json()

    def node(self, host):
        return self.call("GET", f"/nodes/{host.name}")

    def level(self):
        return self.call("GET", "/cluster")["level"]["agreed"]

    def secret(self):
        return self.lab.ssh(self.first, "cat /etc/croncord/secret").strip()

    def files_containing(self, host, text):
        search = f"find / /run /tmp -xdev -type f -exec grep -lsF -e {shlex.quote(text)} {{}} +"
        return sorted(set(self.lab.ssh(host, f"{search}; true").split()))

    def start_time(self, host):
        return self.lab.ssh(host, "systemctl show croncord -p ExecMainStartTimestampMonotonic")

    def written(self, host):
        """Return the scheduled time and the secret that each script has written on a worker."""
        lines = self.lab.ssh(host, "cat /var/tmp/ticks 2>/dev/null; true").splitlines()
        fields = (line.partition(" ") for line in lines)
        return [(datetime.fromisoformat(time), secret) for time, _, secret in fields]

    def wait_for_ticks(self):
        """Wait until each worker has run a script that was scheduled after this call."""
        now = datetime.now().astimezone()
        for host in self.workers:
            wait_for(lambda h=host: any(t > now for t, _ in self.written(h)), 120, "a new run")
        return now

    def assert_each_tick_ran_once(self):
        end = self.wait_for_ticks()
        for host in self.workers:
            period = timedelta(seconds=PERIODS[host.name])
            start = min(time for time, _ in self.written(host))
            due = {start + period * n for n in range((end - start) // period + 1)}

            def missing(host=host, due=due):
                return sorted(due - {time for time, _ in self.written(host)})

            try:
                wait_for(lambda: not missing(), 60, "the last runs")
            except AssertionError:
                pytest.fail(f"these runs on {host.name} were lost: {list(map(str, missing()))}")
            counts = Counter(time for time, _ in self.written(host))
            assert [time for time, count in counts.items() if count > 1] == []
        assert {secret for _, secret in self.written(self.workers[1])} == {JOB_SECRET}

    def assert_only_has_key(self, host):
        node = self.node(host)
        assert (node["state"], node["credential"]) == ("up", "key")
        wait_for(lambda: not self.node(host)["has_cluster_secret"], 30, "the worker's report")
        assert self.files_containing(host, self.secret()) == []
        files = self.lab.ssh(host, "ls /etc/croncord").split()
        assert files == ["ansible.json", "ca.pem", "croncord.toml"]


def deploy_latest_release(lab, directory):
    lab.up(5)
    deployment = Deployment(lab, directory)
    playbooks = LATEST.source / "deploy" / "ansible"
    deployment.play("site.yml", wheel=builds.latest_wheel(), playbooks=playbooks)
    deployment.call("PUT", "/secrets/DB", {"value": JOB_SECRET})
    for name, period in PERIODS.items():
        job = {
            "name": f"tick-{name}",
            "script": 'echo "$CRONCORD_NOMINAL_TIME ${DB:-}" >>/var/tmp/ticks\n',
            "schedule": f"*/{period} * * * * *",
            "overlap": "allow",
            "target": {"nodes": [name]},
            "secrets": ["DB"] if name == "node5" else [],
        }
        deployment.call("POST", "/jobs", job)
    deployment.wait_for_ticks()
    return deployment


@pytest.fixture(scope="module")
def deployment(lab, tmp_path_factory):
    return deploy_latest_release(lab, tmp_path_factory.mktemp("workers"))


def test_members_and_workers_roll_back_while_the_level_is_held(deployment, wheel):
    lab = deployment.lab
    old = lab.ssh(deployment.first, "readlink /opt/croncord/current").strip()
    deployment.play("upgrade.yml", wheel=wheel, croncord_hold_level=True)
    assert deployment.level() == LATEST.level
    deployment.play("upgrade.yml", croncord_release=old.rpartition("/")[2])
    assert {lab.ssh(host, "readlink /opt/croncord/current").strip() for host in lab.hosts} == {old}
    deployment.assert_each_tick_ran_once()


def test_upgrade_loses_no_run_if_the_leader_is_killed_at_the_new_level(deployment, wheel):
    lab = deployment.lab
    script = KILL_LEADER_AT_NEW_LEVEL
    for host in deployment.members:
        lab.ssh(host, f"nohup sh -c {shlex.quote(script)} </dev/null >/var/tmp/killer.log 2>&1 &")

    deployment.play("upgrade.yml", wheel=wheel, croncord_hold_level=False)

    assert any(lab.ssh(host, "find /var/tmp -name killed") for host in deployment.members)
    assert deployment.level() == LEVEL
    for host in deployment.workers:
        deployment.assert_only_has_key(host)
    deployment.assert_each_tick_ran_once()


@pytest.mark.parametrize("options", [(), ("--check",)])
def test_second_run_changes_nothing(deployment, wheel, options):
    recap = deployment.play("site.yml", *options, wheel=wheel)
    assert recap.changed == 0, recap.output


def test_rotating_the_cluster_secret_does_not_touch_workers(deployment, wheel):
    old, new = deployment.secret(), "a-new-cluster-secret-for-this-test"
    started = [deployment.start_time(host) for host in deployment.workers]
    deployment.play("site.yml", wheel=wheel, croncord_accept_secret=new)
    deployment.play("site.yml", wheel=wheel, croncord_secret=new, croncord_accept_secret=old)
    deployment.play("site.yml", wheel=wheel, croncord_secret=new)
    assert deployment.secret() == new
    assert [deployment.start_time(host) for host in deployment.workers] == started
    for host in deployment.workers:
        deployment.assert_only_has_key(host)
    deployment.assert_each_tick_ran_once()


def test_inventory_sets_labels_reservations_and_the_key_requirement(deployment, wheel):
    relabeled, member = deployment.workers[0], deployment.members[2]
    for host in deployment.workers:
        deployment.call("PATCH", f"/jobs/tick-{host.name}", {"tags": ["team-b"]})
    deployment.variables[relabeled.name] |= {
        "croncord_labels": {"team": "b", "rack": 7},
        "croncord_only_for": ["team-b"],
    }
    deployment.variables[member.name]["croncord_run_jobs"] = False
    deployment.play("site.yml", wheel=wheel, croncord_require_node_keys=True)
    node = deployment.node(relabeled)
    assert (node["labels"], node["only_for"]) == ({"team": "b", "rack": "7"}, ["team-b"])
    assert deployment.node(member)["runs_jobs"] is False
    assert deployment.call("GET", "/cluster/node-keys")["required"] is True
    recap = deployment.play("site.yml", wheel=wheel, croncord_require_node_keys=True)
    assert recap.changed == 0, recap.output
    deployment.assert_each_tick_ran_once()


def test_wiped_worker_joins_with_a_token_also_when_the_play_has_no_member(deployment, wheel):
    wiped = deployment.workers[0]
    deployment.lab.ssh(wiped, "systemctl disable --now croncord; rm -rf /{var/lib,etc}/croncord")
    deployment.play("site.yml", "--limit", wiped.name, wheel=wheel)
    deployment.assert_only_has_key(wiped)
    assert deployment.node(wiped)["only_for"] == ["team-b"]
    deployment.wait_for_ticks()


def test_label_from_the_join_token_and_reservation_can_be_removed(deployment, wheel):
    host = deployment.workers[0]
    deployment.variables[host.name] |= {"croncord_labels": {"team": "b"}, "croncord_only_for": []}
    deployment.play("site.yml", "--limit", host.name, wheel=wheel)
    node = deployment.node(host)
    assert (node["labels"], node["only_for"]) == ({"team": "b"}, [])


def test_worker_becomes_a_member_and_loses_the_secret_when_it_changes_back(deployment, wheel):
    host = deployment.workers[1]
    deployment.variables[host.name]["croncord_role"] = "observer"
    deployment.play("site.yml", wheel=wheel)
    assert deployment.lab.is_ready(host)
    deployment.variables[host.name]["croncord_role"] = "worker"
    deployment.play("site.yml", wheel=wheel)
    deployment.assert_only_has_key(host)
    deployment.wait_for_ticks()


def test_workers_join_a_restored_cluster(deployment):
    deployment.play("backup.yml", croncord_backup_dir=str(deployment.directory))
    (backup,) = deployment.directory.glob("*.backup")
    deployment.play("backup.yml", croncord_restore=str(backup))
    for host in deployment.workers:
        deployment.assert_only_has_key(host)
    deployment.wait_for_ticks()
