"""Adopting and releasing the entries of real cron and systemd, on three members and a worker.

The tests run in the order in which they stand here. Each takes a few whole minutes.
"""

import asyncio
import json
import shlex
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import datetime

import pytest

from tests.support.manual import blocks
from tests.support.system import recorded_entries as recorded
from tests.support.system.held_changes import held_change
from tests.support.system.lab_tunnel import tunnel
from tests.support.system.recorded_entries import (
    MINUTE,
    Entry,
    as_timer,
    files_of,
    in_cron_d,
    in_user_crontab,
    now,
    of_each_kind,
    records_of,
    this_minute,
    wait_for_next_runs,
)
from tests.support.system.ssh_hosts import HTTP_PORT, Shell, wait_for
from tests.support.web.browser_window import chromium, expect, window

pytestmark = pytest.mark.slow

HOSTS = 4
PATIENT = ("--max-time", "90")
PASSWORD = "password-of-the-admin"
DONE = {"adopt": "adopted", "release": "released"}
SIGNAL = "systemctl kill --kill-whom=main croncord --signal="
ODD_CRONTAB = (
    b"# caf\xe9 in Latin-1, \xff\xfe, and a DOS line end\r\n"
    b"\n \t\n"
    b"GREETING = 'gr\xc3\xbc\xc3\x9f dich'\n"
    b"  *\t*  * * *\tdaemon   /usr/local/bin/record odd-spaces \xe2\x82\xac \t\n"
    b"* * * * * daemon /usr/local/bin/record odd-twice\n"
    b"# \x0c\x85\xe2\x80\xa8 are no line ends\n"
    b"* * * * * daemon /usr/local/bin/record odd-twice\n"
    b"\n\n"
)
EDITOR = b"""#!/bin/sh
touch /tmp/editing
while [ -e /tmp/editing ]; do sleep 0.1; done
echo "$LINE" >>"$1"
"""
WEBHOOK = """
import http.server

class Sink(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/var/lib/alerts", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\\n")
        self.send_response(204)
        self.end_headers()

http.server.HTTPServer(("", 8000), Sink).serve_forever()
"""


class Cluster:
    """The hosts, and what an admin does with their entries through the API."""

    def __init__(self, lab):
        self.lab = lab
        self.hosts = [Shell(lab, host) for host in lab.hosts]
        *self.members, self.worker = self.hosts

    def call(self, method, path, body=None):
        answer = self.lab.call(self.members[0], method, f"/api/v1{path}", body, *PATIENT)
        assert answer.status == 200, answer
        return answer.json()

    def leader(self):
        name = self.lab.leader().name
        return next(it for it in self.members if it.name == name)

    def wait_until_all_reply(self):
        """Return the first inventory to which each node has replied."""

        def complete():
            path = "/api/v1/discovered?refresh=true"
            answer = self.lab.call(self.members[0], "GET", path, None, *PATIENT)
            nodes = answer.json()["nodes"] if answer.status == 200 else []
            return sum(it["status"] in ("ok", "partial") for it in nodes) == HOSTS and answer.json()

        return wait_for(complete, 90, "a reply from each node")

    def listed(self, entries):
        """Return the inventory's item of each entry; of identical lines, the last."""
        items = self.wait_until_all_reply()["items"]
        found = {(it["node"], " ".join(it["command"].split()[:2])): it for it in items}
        return {entry: found[entry.host.name, entry.command] for entry in entries}

    def ids(self, entries):
        return [it["id"] for it in self.listed(entries).values()]

    def states(self, entries):
        return {it["state"] for it in self.listed(entries).values()}

    def start(self, action, ids):
        moves = self.call("POST", f"/discovered:{action}", {"ids": ids})
        assert [it["result"] for it in moves["items"]] == ["started"] * len(ids), moves
        return moves["request"]

    def progress(self, request):
        return self.call("GET", f"/discovered/requests/{request}")

    def finish(self, request, status):
        try:
            wait_for(lambda: self.progress(request)["is_finished"], 150, "the move")
        except AssertionError:
            pytest.fail(f"the move has not finished: {self.progress(request)}")
        items = self.progress(request)["items"]
        assert {it["status"] for it in items} == {status}, items
        return items

    def adopt(self, entries):
        return self.finish(self.start("adopt", self.ids(entries)), "adopted")

    def release(self, entries):
        return self.finish(self.start("release", self.ids(entries)), "released")

    def assert_each_minute_ran_once(self, entries, *owners):
        """Check the records so far. Only a minute that the job reports as missed may be absent.

        `owners` are the last of those who started the runs; `host` is cron or systemd.
        Returns the number of missed minutes of each entry.
        """
        runs = self.call("GET", "/runs?state=missed&limit=500")["items"]
        listed, counts = self.listed(entries), {}
        for entry, records in records_of(entries).items():
            job = listed[entry]["job"]
            missed = {datetime.fromisoformat(it["nominal_time"]) for it in runs if it["job"] == job}
            assert recorded.minutes_without_run(records) == missed, (entry, records)
            expected = [entry.scheduler if it == "host" else it for it in owners]
            assert recorded.owners(records)[-len(owners) :] == expected, (entry, records)
            assert {it.user for it in records} == {entry.user}
            counts[entry] = len(missed)
        return counts

    def assert_none_missed(self, entries, *owners):
        assert set(self.assert_each_minute_ran_once(entries, *owners).values()) == {0}


def install(host):
    recorded.prepare(host)
    host.install(blocks("start/install.md", "Install the package")[0])


@pytest.fixture(scope="module")
def packaged(lab):
    """A cluster as the package leaves it, with nodes that are not root."""
    cluster = Cluster(lab)
    with ThreadPoolExecutor() as pool:
        list(pool.map(install, cluster.hosts))
    first = cluster.members[0]
    (init,) = blocks("start/install.md", "Start the first node")
    tokens = blocks("start/add-nodes.md", "Join the hosts")[1]
    for_member, for_worker = tokens.splitlines()
    first(init)
    for host in cluster.hosts[1:]:
        host(first(for_worker if host is cluster.worker else for_member).stdout)
    lab.tls.mkdir()
    lab.ca_file.write_bytes(first.get("/var/lib/croncord/cluster-ca.pem"))
    lab.token_file.write_text(first("croncord token create tests --role admin").stdout)
    cluster.wait_until_all_reply()
    return cluster


@pytest.fixture(scope="module")
def cluster(packaged):
    for host in packaged.hosts:
        host("croncord service --run-as root")
    packaged.wait_until_all_reply()
    return packaged


def wait_for_second(first, last):
    wait_for(lambda: first <= now().second <= last, 61, f"second {first}")


# --- who sees what -----------------------------------------------------------------------------------


def test_node_without_root_lists_what_it_can_and_names_the_rest(packaged):
    hosts = [packaged.members[1], packaged.worker]
    readable = [add(it, f"seen-{add.__name__}") for it in hosts for add in (in_cron_d, as_timer)]
    for host in hosts:
        in_user_crontab(host, "hidden-user")
        in_cron_d(host, "hidden-system")
        host("chmod 600 /etc/cron.d/hidden-system")
    before = files_of(hosts)

    found = packaged.wait_until_all_reply()

    assert [it for it in found["items"] if "hidden" in it["command"]] == []
    nodes = {it["node"]: it for it in found["nodes"]}
    printed = packaged.members[0]("croncord discover list 2>&1 || true").stdout
    for node in (nodes[it.name] for it in hosts):
        assert node["status"] == "partial"
        assert "croncord service --run-as root" in node["read_only"]
        for name in ("/var/spool/cron/crontabs", "/etc/cron.d/hidden-system"):
            assert any(f"{name}: " in it for it in node["problems"]), node
            assert name in printed
    moves = packaged.call("POST", "/discovered:adopt", {"ids": packaged.ids(readable)})
    assert [it["result"] for it in moves["items"]] == ["refused"] * len(readable)
    assert files_of(hosts) == before


@pytest.mark.parametrize("role", ["viewer", "operator"])
def test_only_admins_get_the_inventory(packaged, role):
    member = packaged.members[0]
    token = member(f"croncord token create {role} --role {role}").stdout.strip()
    header = ("--header", f"Authorization: Bearer {token}")
    body = ("--header", "Content-Type: application/json", "--data", '{"node": "node2"}')
    for path, options in (("", ()), (":adopt", body), (":release", body)):
        answer = packaged.lab.curl(member, f"/api/v1/discovered{path}", *header, *options)
        assert answer.status == 403, answer


# --- from a browser ------------------------------------------------------------------------------------


@pytest.fixture
async def desk(cluster):
    """A window in which an admin has signed in."""
    cluster.members[0](f"echo {PASSWORD} | croncord user add boss --role admin")
    with tunnel(cluster.lab, cluster.members[0]) as url:
        async with chromium() as browser, window(browser, url, ignore_https_errors=True) as watched:
            await watched.sign_in(name="boss", password=PASSWORD)
            yield watched


async def move_in_browser(desk, verb, groups):
    """Preview each group in a tab of its own, and confirm it at the second that is its key."""
    tabs = {}
    for second, entries in groups.items():
        tab = tabs[second] = await desk.context.new_page()
        await tab.goto(f"{desk.base}/discover?refresh=true&q=at{second}-")
        for name in {it.name for it in entries}:
            for box in await tab.get_by_role("checkbox", name=f"record {name} ").all():
                await box.check()
        await tab.get_by_role("button", name=f"{verb} selected").click()
        await expect(
            tab.get_by_role("button", name=f"{verb} {len(entries)} entries")
        ).to_be_visible()
    start = now()

    async def confirm(second):
        tab, count = tabs[second], len(groups[second])
        button = tab.get_by_role("button", name=f"{verb} {count} entries")
        due = start + (start.replace(second=second, microsecond=0) - start) % MINUTE
        # The page's own timer is punctual even if this process is not.
        click = "(button, due) => setTimeout(() => button.click(), due - Date.now())"
        await button.evaluate(click, due.timestamp() * 1000)
        result = tab.get_by_role("heading", name=f"{count} entries {DONE[verb.lower()]}")
        await expect(result).to_be_visible(timeout=180_000)
        await tab.close()

    await asyncio.gather(*map(confirm, groups))


async def test_each_minute_runs_once_when_entries_move_from_a_browser(cluster, desk):
    hosts = cluster.hosts
    groups = {second: of_each_kind(hosts, f"at{second}") for second in (30, 59, 0)}
    groups[30] += [as_timer(it, "at30-late", "RandomizedDelaySec=45") for it in hosts]
    groups[59] += [as_timer(it, "at59-persistent", "Persistent=true") for it in hosts]
    moved = [it for entries in groups.values() for it in entries]
    others = of_each_kind(hosts, "other") + [in_cron_d(it, "beside", "at0-system") for it in hosts]
    punctual = [it for it in moved if it.name != "at30-late"]
    before = files_of(hosts)
    wait_for_next_runs(punctual + others)

    await move_in_browser(desk, "Adopt", groups)
    wait_for_next_runs(groups[0])
    await move_in_browser(desk, "Release", groups)

    assert files_of(hosts) == before
    wait_for_next_runs(moved + others)
    cluster.assert_none_missed(punctual, "host", "job", "host")
    cluster.assert_none_missed(moved, "job", "host")
    cluster.assert_none_missed(others, "host")
    assert all(it.started_by != "job" for found in records_of(others).values() for it in found)


# --- conflicts, which last while the other tests run ---------------------------------------------------


@pytest.fixture(scope="module")
def returned(cluster):
    """A line and a timer that came back after their adoption."""
    sink, host = cluster.members[:2]
    sink(f"touch /var/lib/alerts; systemd-run python3 -c {shlex.quote(WEBHOOK)}")
    channel = "croncord notification set-channel sink webhook --default"
    sink(f"{channel} --address http://{sink.address}:8000/")
    entries = [in_cron_d(host, "back-system"), as_timer(host, "back-timer")]
    host("cp /etc/cron.d/back-system original")
    cluster.adopt(entries)
    host(f"cp original /etc/cron.d/back-system; systemctl enable --now {entries[1].unit}.timer")
    return entries


def alerts(cluster, entries, event):
    """Return how often each entry's job has sent this notification."""
    jobs = [it["job"] for it in cluster.listed(entries).values()]
    bodies = map(json.loads, filter(None, cluster.members[0].get("/var/lib/alerts").split(b"\n")))
    counts = Counter(it["job"]["name"] for it in bodies if it["event"] == event)
    return [counts[job] for job in jobs]


# --- files -------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("returned")
def test_odd_files_are_restored_byte_for_byte(cluster):
    host = cluster.worker
    host.put("/etc/cron.d/odd", ODD_CRONTAB)
    host("chgrp adm /etc/cron.d/odd; chmod 440 /etc/cron.d/odd")
    spaces, twice = (Entry(host, name, "daemon", "cron") for name in ("odd-spaces", "odd-twice"))
    timer = as_timer(host, "odd-timer")
    host(f"systemctl add-wants multi-user.target {timer.unit}.timer")
    before = files_of([host])

    cluster.adopt([spaces, twice, timer])

    lines = zip(ODD_CRONTAB.split(b"\n"), host.get("/etc/cron.d/odd").split(b"\n"), strict=True)
    changed = {number: (old, new) for number, (old, new) in enumerate(lines, 1) if old != new}
    assert changed.keys() == {5, 8}
    assert all(new.startswith(b"#") and new.endswith(old) for old, new in changed.values())
    assert host("stat -c '%U:%G %a' /etc/cron.d/odd").stdout == "root:adm 440\n"
    assert host(f"systemctl is-enabled {timer.unit}.timer", status=1).stdout == "disabled\n"
    wait_for_next_runs([spaces, timer])
    shared = this_minute()

    cluster.release([spaces, twice, timer])

    assert files_of([host]) == before
    wait_for_next_runs([spaces, twice, timer])
    cluster.assert_none_missed([spaces, timer], "job", "host")
    both = [it for it in records_of([twice])[twice] if it.minute < this_minute()]
    assert set(Counter(it.minute for it in both).values()) == {2}
    assert [it.started_by for it in both if it.minute == shared] == ["cron", "job"]


def test_entries_that_came_back_are_conflicts_within_minutes(cluster, returned):
    wait_for(lambda: alerts(cluster, returned, "adoption_problem") == [1, 1], 60, "the alerts")
    assert cluster.states(returned) == {"conflict"}


@contextmanager
def full_disk(host, directory):
    """Put a copy of a directory on a file system that has no space left."""
    host(f"""
        mount -t tmpfs -o size=1m,mode=$(stat -c %a {directory}) full /mnt
        cp -a {directory}/. /mnt; mount --bind /mnt {directory}; umount /mnt
        ! cat /dev/zero >{directory}/.filling
    """)
    yield
    host(f"""
        rm {directory}/.filling; cp -a {directory} copy; umount {directory}
        cp -a copy/. {directory}; rm -r copy
    """)


def test_full_disk_loses_no_line_and_no_run(cluster):
    first, second, third = cluster.members
    full = {first: "/etc/cron.d", second: "/var/backups/croncord", third: "/var/spool/cron"}
    kinds = {first: in_cron_d, second: in_cron_d, third: in_user_crontab}
    moved, kept = ([add(it, name) for it, add in kinds.items()] for name in ("full-a", "full-b"))
    original = files_of(full)
    cluster.adopt(moved)
    before = files_of(full)

    with ExitStack() as stack:
        for host, directory in full.items():
            stack.enter_context(full_disk(host, directory))
        requests = [cluster.start("adopt", cluster.ids(kept))]
        requests += [cluster.start("release", cluster.ids(moved))]
        for item in (it for request in requests for it in cluster.finish(request, "failed")):
            assert "no space left" in item["reason"].lower()
        wait_for_next_runs(moved + kept)

    assert files_of(full) == before
    cluster.assert_none_missed(moved, "job")
    cluster.assert_none_missed(kept, "host")
    cluster.release(moved)
    assert files_of(full) == original


@contextmanager
def crontab_editor(host, line):
    """Keep `crontab -e` open as its user, and then add a line and save."""
    host.put("/usr/local/bin/editor", EDITOR)
    settings = f"--uid ada -E EDITOR=/usr/local/bin/editor -E LINE={shlex.quote(line)}"
    host(f"chmod 755 /usr/local/bin/editor; systemd-run --unit editor {settings} crontab -e")
    wait_for(lambda: host("find /tmp -name editing").stdout, 30, "the editor")
    yield
    host("rm /tmp/editing; while systemctl is-active editor; do sleep 0.1; done")


def test_concurrent_crontab_editor_loses_no_line_and_no_run(cluster):
    host = cluster.members[2]
    entry = in_user_crontab(host, "edited")
    expected = host("crontab -u ada -l").stdout
    for action, owner in (("adopt", "job"), ("release", "host")):
        line = f"0 0 1 1 * echo added during {action}"
        with crontab_editor(host, line):
            request = cluster.start(action, cluster.ids([entry]))
            wait_for(lambda it=request: "crontab -e" in str(cluster.progress(it)), 90, "a reason")
        cluster.finish(request, DONE[action])
        expected += f"{line}\n"
        assert line in host("crontab -u ada -l").stdout
        wait_for_next_runs([entry])
        cluster.assert_none_missed([entry], owner)
    assert host("crontab -u ada -l").stdout == expected


def test_local_release_works_while_the_node_is_stopped(cluster):
    host = cluster.worker
    entries = of_each_kind([host], "local")
    before = files_of([host])
    cluster.adopt(entries)
    host("systemctl stop croncord")
    try:
        host("croncord discover release --local --yes")
        assert files_of([host]) == before
        wait_for_next_runs(entries)
    finally:
        host("systemctl start croncord")
    cluster.wait_until_all_reply()
    wait_for_next_runs(entries)
    cluster.assert_none_missed(entries, "host")
    assert cluster.states(entries) == {"unmanaged"}


# --- kill -9 between the steps -------------------------------------------------------------------------


@pytest.fixture(scope="module")
def crashing(cluster):
    """The entries that all crashes move back and forth, and their files."""
    entries = of_each_kind(cluster.hosts, "crash")
    wait_for_next_runs(entries)  # a missed minute is counted only after an entry's first run
    return entries, files_of(cluster.hosts)


def leader_and_worker(cluster):
    """They die with entries of their own, and the followers lose the leader during their step."""
    return [cluster.leader(), cluster.worker]


def member_of_worker(cluster):
    """It sends the worker's orders, and commits their results."""
    connections = cluster.worker("ss -Htn state established").stdout
    return [next(it for it in cluster.members if f"{it.address}:{HTTP_PORT}" in connections)]


def kill(hosts):
    for host in hosts:
        host(f"{SIGNAL}KILL; systemctl stop croncord")


def kill_before_change(cluster, changes, victims):
    kill(victims)
    for host in victims:
        changes[host].kill()


def kill_after_change(cluster, changes, victims):
    before = files_of(cluster.hosts)
    for host in (cluster.worker, *cluster.members):  # a worker drops the order of a silent member
        host(f"{SIGNAL}STOP")
    try:
        for change in changes.values():
            change.let_go()
        for change in changes.values():
            change.wait_for_end()
        assert all(files != before[name] for name, files in files_of(cluster.hosts).items())
        kill(victims)
    finally:
        for host in cluster.hosts:
            host(f"! systemctl is-active croncord || {SIGNAL}CONT")


@pytest.mark.parametrize(
    ("action", "orders_passed", "crash", "choose_victims", "minutes_down"),
    [
        pytest.param("adopt", 0, kill_before_change, leader_and_worker, 0, id="adoption-committed"),
        pytest.param(
            "release", 0, kill_before_change, leader_and_worker, 0, id="release-committed"
        ),
        pytest.param("adopt", 0, kill_after_change, leader_and_worker, 2, id="entry-disabled"),
        pytest.param("release", 1, kill_before_change, leader_and_worker, 2, id="job-stopped"),
        pytest.param("adopt", 0, kill_after_change, member_of_worker, 0, id="result-in-transit"),
        pytest.param("release", 1, kill_after_change, leader_and_worker, 1, id="entry-restored"),
    ],
)
def test_kill_between_steps_doubles_nothing_and_records_what_is_missed(
    cluster, crashing, action, orders_passed, crash, choose_victims, minutes_down
):
    entries, original = crashing
    is_adoption = action == "adopt"
    ids, victims = cluster.ids(entries), choose_victims(cluster)
    with ExitStack() as stack:
        changes = {
            host: stack.enter_context(held_change(host, after=orders_passed))
            for host in cluster.hosts
        }
        wait_for_second(2, 20)
        request = cluster.start(action, ids)
        for change in changes.values():
            change.wait()
        jobs = {it["job"] for it in cluster.progress(request)["items"]}
        scheduled = {it["name"] for it in cluster.call("GET", "/jobs")["items"] if it["next_run"]}
        assert jobs & scheduled == (set() if is_adoption or orders_passed else jobs)
        crash(cluster, changes, victims)
    back_at = this_minute() + MINUTE * minutes_down
    wait_for(lambda: now() >= back_at, 180, "the end of the outage")
    for host in victims:
        host("systemctl start croncord")
    cluster.wait_until_all_reply()

    cluster.finish(request, DONE[action])

    wait_for_next_runs(entries)
    missed = cluster.assert_each_minute_ran_once(entries, "job" if is_adoption else "host")
    assert minutes_down < 2 or all(missed[it] for it in entries if it.host in victims)
    assert cluster.states(entries) == {"adopted" if is_adoption else "unmanaged"}
    assert is_adoption or files_of(cluster.hosts) == original


def test_each_conflict_has_sent_one_alert_and_a_release_ends_it(cluster, returned):
    assert alerts(cluster, returned, "adoption_problem") == [1, 1]
    cluster.release(returned)
    assert cluster.states(returned) == {"unmanaged"}
    wait_for(lambda: alerts(cluster, returned, "adoption_recovery") == [1, 1], 60, "recoveries")


def test_removing_a_workers_package_releases_all_but_a_retargeted_entry(cluster):
    host, member = cluster.worker, cluster.members[0]
    entries, moved = of_each_kind([host], "removed"), in_cron_d(host, "retargeted")
    cluster.adopt([*entries, moved])
    jobs = {entry: it["job"] for entry, it in cluster.listed([*entries, moved]).items()}
    member(f"croncord job edit {jobs[moved]} --node {member.name}")
    wait_for(lambda: host("find /var/backups/croncord -name retargeted").stdout, 90, "a check")
    wait_for_next_runs(entries)

    output = host("apt-get remove --yes croncord").stdout

    assert "can run on other nodes: /etc/cron.d/retargeted, line 1" in output
    assert "WARNING" not in output
    paused = {it["name"] for it in cluster.call("GET", "/jobs?limit=500")["items"] if it["paused"]}
    assert [entry for entry, job in jobs.items() if job in paused] == entries
    wait_for_next_runs([*entries, moved._replace(host=member)])
    for entry, records in records_of(entries).items():
        assert not recorded.minutes_without_run(records)
        assert recorded.owners(records)[-2:] == ["job", entry.scheduler]
