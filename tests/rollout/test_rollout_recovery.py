"""The manual's recoveries of one, two and all members, with a twin of each adopted line under cron.

The tests build on each other and run in the order in which they stand here. Each takes whole minutes.
"""

import re
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import pytest

from tests.support.manual import blocks
from tests.support.system import recorded_entries as recorded
from tests.support.system.recorded_entries import MINUTE, in_cron_d, now, records_of, this_minute
from tests.support.system.ssh_hosts import Shell, wait_for
from tests.support.system.webhook_host import received, start_webhook

pytestmark = pytest.mark.slow

HOSTS = 8
ROLES = {"node1": "voter", "node2": "voter", "node3": "voter", "node4": "worker"}
KINDS = ("fails", "prints", "breaks")
# The minute is in letters, because messages may leave out results that differ only in numbers.
SCRIPT_END = b"""
word=$(date -u -d "${CRONCORD_NOMINAL_TIME:-now}" +%H%M | tr 0-9 g-p)
case $1 in
  fails-*) echo "$1 says $word" >&2; exit 3 ;;
  prints-*) echo "$1 says $word" ;;
  breaks-*) [ ! -e /var/lib/broken-$word ] || { echo "$1 says $word" >&2; exit 3; } ;;
esac
"""


def in_letters(minute):
    return f"{minute:%H%M}".translate(str.maketrans("0123456789", "ghijklmnop"))


def each(action, items):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(action, items))


def wait_for_next_minute():
    """Return when the next minute's scripts have ended and are reported."""
    moment = this_minute() + MINUTE * 1.25
    wait_for(lambda: now() >= moment, 80, "the next minute")


def printed_token_commands(done):
    found = re.findall(r"croncord cluster join-token --name (\S+)(.*)", done.stdout + done.stderr)
    return {name: f"croncord cluster join-token --name {name}{rest}" for name, rest in found}


class Node:
    """A node's name, the host that has it now, and its crontab lines."""

    def __init__(self, host):
        self.name, self.host = host.name, host
        self.lines = {it: in_cron_d(host, f"{it}-{host.name}", "adopted") for it in KINDS}
        self.jobs = {}
        self.files = b""
        self.since = None
        """The first minute in which this host must run the lines."""
        self.broken_minute = None
        """The only minute in which the line `breaks` fails."""

    def adopt(self, admin):
        adopt = blocks("start/move-from-cron.md", "Adopt them")[0].splitlines()[1]
        admin(f"{adopt.replace('web1', self.name)} --yes")
        listed = admin.json(f"discover list --node {self.name}")["items"]
        jobs = {it["command"]: it["job"] for it in listed}
        self.jobs = {kind: jobs[line.command] for kind, line in self.lines.items()}
        for line in self.lines.values():
            in_cron_d(self.host, f"twin-{line.name}", "twins")
        self.since = this_minute() + MINUTE

    def minutes(self, kind):
        """Return the minutes in which this host ran the line, and those of its twin."""
        line = self.lines[kind]._replace(host=self.host)
        found = records_of([line, line._replace(name=f"twin-{line.name}")]).values()
        ran, twin = ([it for it in records if it.minute >= self.since] for records in found)
        assert {(it.started_by, it.user) for it in ran} <= {("job", line.user)}, (line, ran)
        return [it.minute for it in ran], [it.minute for it in twin]

    def break_next_run(self):
        self.broken_minute = this_minute() + MINUTE
        self.host(f"touch /var/lib/broken-{in_letters(self.broken_minute)}")

    def result(self, kind, minute):
        fails = kind == "fails" or (kind == "breaks" and minute == self.broken_minute)
        return "failed" if fails else "succeeded"

    def messages(self, kind, minutes):
        if kind == "breaks":
            minutes = [it for it in minutes if it == self.broken_minute]
        return [f"{kind}-{self.name} says {in_letters(it)}" for it in minutes]

    def die(self):
        self.files = self.host.get("<(tar -cC / etc/cron.d/adopted etc/cron.d/twins)")
        wait_for(lambda: 10 <= now().second <= 45, 61, "a moment between two runs")
        self.host.lab.run("kill", self.host.name)

    def reboot(self):
        self.die()
        self.host.lab.run("boot", self.host.name)

    def move_to(self, host):
        host.put("files.tar", self.files)
        host("tar -xC / -f files.tar")
        self.host = host


class Cluster:
    def __init__(self, lab):
        self.lab = lab
        *self.clean_hosts, self.chat = [Shell(lab, it) for it in lab.hosts]
        self.nodes = []
        self.history_start = now()

    def new_hosts(self, count):
        def install(host):
            recorded.prepare(host)
            host.put("/usr/local/bin/record", recorded.SCRIPT + SCRIPT_END)
            # With a mail program, an adopted line sends its output to the channels.
            host.put("/usr/sbin/sendmail", b"#!/bin/sh\ncat >>/tmp/mail-$(id -un)\n")
            host("chmod 755 /usr/sbin/sendmail")
            host.install(blocks("start/install.md", "Install the package")[0])

        hosts, self.clean_hosts = self.clean_hosts[:count], self.clean_hosts[count:]
        each(install, hosts)
        return hosts

    def set_up(self):
        first, *others = hosts = self.new_hosts(len(ROLES))
        (init,) = blocks("start/install.md", "Start the first node")
        tokens = blocks("start/add-nodes.md", "Join the hosts")[1]
        token_for = dict(zip(("voter", "worker"), tokens.splitlines(), strict=True))
        first(init)
        for host in others:
            host(first(token_for[ROLES[host.name]]).stdout)
        for host in hosts:
            host(blocks("start/move-from-cron.md", "Allow other users")[0])
        self.nodes = each(Node, hosts)
        self.wait_for_former_nodes(first)
        channel = "croncord notification set-channel chat slack --default"
        first(f"{channel} --address {start_webhook(self.chat)}/chat")
        each(lambda it: it.adopt(first), self.nodes)
        wait_for_next_minute()

    def wait_for_former_nodes(self, admin):
        def are_up():
            listed = admin("croncord node list --json || true").stdout
            return listed.count('"state": "up"') == len(self.nodes)

        wait_for(are_up, 180, "all nodes")
        voters = {"leader": "voter", "follower": "voter"}
        listed = admin.json("node list")
        roles = {it["name"]: voters.get(it["role"], it["role"]) for it in listed}
        assert roles == {it.name: ROLES[it.name] for it in self.nodes}
        for node in self.nodes:
            user = node.host("ps -o user= -p $(systemctl show --value -p MainPID croncord)")
            assert user.stdout.strip() == "root", node.name

    def assert_recovered(self, admin, *replaced):
        self.wait_for_former_nodes(admin)
        for node in replaced:
            node.since = this_minute() + MINUTE
        wait_for_next_minute()
        last = this_minute()
        for node in self.nodes:
            for kind in KINDS:
                ran, twin = ([it for it in found if it <= last] for found in node.minutes(kind))
                assert last in twin
                assert ran == twin, (node.name, kind)
                self.assert_reported(admin, node, kind, [m for m in ran if m > self.history_start])

    def assert_reported(self, admin, node, kind, minutes):
        def missing():
            runs = admin.json(f"run list --job {node.jobs[kind]} --limit 100")
            found = [(datetime.fromisoformat(it["nominal_time"]), it["state"]) for it in runs]
            states = {it: [state for minute, state in found if minute == it] for it in minutes}
            wrong = [it for it in states.items() if it[1] != [node.result(kind, it[0])]]
            chat = str(received(self.chat, "chat"))
            return wrong + [it for it in node.messages(kind, minutes) if it not in chat]

        try:
            wait_for(lambda: not missing(), 90, "the results and messages")
        except AssertionError:
            pytest.fail(f"{node.jobs[kind]} lacks the results or messages of {missing()}")


@pytest.fixture(scope="module")
def cluster(lab):
    cluster = Cluster(lab)
    cluster.set_up()
    return cluster


def test_one_dead_member(cluster):
    admin, dead = cluster.nodes[0].host, cluster.nodes[1]
    dead.die()
    (host,) = cluster.new_hosts(1)
    wait_for_next_minute()
    dead.move_to(host)
    (token,) = blocks("operate/nodes.md", "Replacing a failed node")
    host(admin(token.replace("n2", dead.name)).stdout)
    cluster.assert_recovered(admin, dead)


def test_two_dead_members_of_which_one_was_only_cut_off(cluster):
    dead, survivor, cut_off, worker = cluster.nodes
    admin = survivor.host
    (host,) = cluster.new_hosts(1)
    dead.die()
    for other in (admin, worker.host, host):
        cluster.lab.cut(cut_off.host, other)
    wait_for_next_minute()
    (recover,) = blocks("operate/high-availability.md", "Recovering from permanent loss of quorum")
    tokens = printed_token_commands(admin(recover.replace("recover", "recover --yes")))
    dead.move_to(host)
    host(admin(tokens[dead.name]).stdout)
    wait_for_next_minute()
    cluster.lab.heal()
    # Two minutes, because catching up would hide a single time that did not start.
    wait_for_next_minute()
    wait_for_next_minute()
    cut_off.host(admin(tokens[cut_off.name]).stdout)
    cluster.assert_recovered(admin, dead)


def test_all_members_lost_while_the_worker_runs_on(cluster):
    *members, worker = cluster.nodes
    restored, *others = members
    (host,) = cluster.new_hosts(1)
    restored.host(blocks("start/back-up.md", "Back up the cluster secret separately")[0])
    copies = "<(tar -c cluster.secret -C /var/lib/croncord --exclude '.*' backups)"
    host.put("copies.tar", restored.host.get(copies))
    each(Node.die, members)
    # What only the old cluster knew is gone.
    cluster.history_start = now()
    worker.break_next_run()
    # Only at a former address can the worker find that its cluster was restored.
    address = restored.host.address
    host(f"ip address add {address}/32 dev host0")
    listen = f"--http {address}:8470 --raft {address}:8471"
    _, check, restore = (
        it.replace("croncord.backup", f"backups {listen}").replace("init", f"init {listen}")
        for it in blocks("start/back-up.md", "Restore on a new host")
    )
    host(f"tar -xf copies.tar\n{check}")
    restored.move_to(host)
    wait_for_next_minute()
    tokens = printed_token_commands(host(restore))
    assert set(tokens) == {it.name for it in (*others, worker)}
    for node in others:
        host(f"croncord node remove {node.name}")
        cluster.nodes.remove(node)
    wait_for_next_minute()
    assert "the cluster was restored" in worker.host("journalctl -u croncord").stdout
    worker.reboot()
    wait_for_next_minute()
    join = host(tokens[worker.name]).stdout
    worker.host(join)
    for _ in range(2):
        assert "already" in worker.host(join).stdout
    cluster.assert_recovered(host, restored)
    # The message with the script's output does not count as an alert.
    alert = f"{worker.jobs['breaks']} failed (exit code 3)"
    wait_for(lambda: alert in str(received(cluster.chat, "chat")), 90, "the alert")
