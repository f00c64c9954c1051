"""Runs each line under the real cron, adopts it, lets its job run, and compares what both did.

To compare with cronie instead of Debian's cron, set CRONCORD_TEST_CRONIE to a `crond` that was
configured with `--with-pam --sysconfdir=/etc --localstatedir=/var`.
"""

import contextlib
import email
import fcntl
import os
import re
import time
from collections import defaultdict
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from tests.cluster.adopted_lines import (
    ACCOUNTS,
    FAILED,
    FILES,
    HELD,
    LINES,
    PASSWORD,
    PROGRAMS,
    REFUSED,
)
from tests.support.nodes.fake_clocks import FAKETIME, SleepyMachine, needs_faketime
from tests.support.nodes.fleet import Fleet, is_active, wait_for
from tests.support.nodes.node_files import files_with
from tests.support.prerequisites import require
from tests.support.servers.notification_sinks import http_sink, smtp_sink
from tests.support.system.private_host import private_host
from tests.support.system.system_cron import can_run

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.full,
    needs_faketime,
    pytest.mark.skipif(not can_run(), reason="needs root and the package cron"),
]

CRONIE = os.environ.get("CRONCORD_TEST_CRONIE", "")
if CRONIE:
    LINES = {name: it._replace(**it.cronie or {}) for name, it in LINES.items()}
SPOOL = "/var/spool/cron" if CRONIE else "/var/spool/cron/crontabs"
SURVIVOR = ["sleep", "infinity"]
NOTIFICATIONS = "/api/v1/notifications"


def file_of(name):
    line = LINES[name]
    return f"{SPOOL}/{line.user}" if line.is_in_spool else f"/etc/cron.d/{name}"


class Site:
    """A host with cron, a mail agent and some of the lines, all due at one time of the day."""

    def __init__(self, host, directory, names):
        self.host, self.names = host, names
        self.due = (datetime.now().astimezone() + timedelta(minutes=40)).replace(second=0)
        self.clock = SleepyMachine(directory)
        host.run(ACCOUNTS + "mkdir -m 1777 /srv/mail")
        if CRONIE:
            host.run(f"cp {CRONIE} /usr/sbin/crond; mv /etc/pam.d/cron /etc/pam.d/crond")
        for path, text in FILES.items():
            host.write(path, text)
        for name, text in PROGRAMS.items():
            host.write(f"/srv/bin/{name}", f"#!/bin/sh\n{text}\n", 0o755)
        host.write("/usr/sbin/sendmail", "#!/bin/sh\ncat >/srv/mail/$$\n", 0o755)
        for name in names:
            self._install(name, LINES[name])
        self.reset()

    def _install(self, name, line):
        command = line.command.replace("~~", f"/srv/out/{name}")
        entry = f"{self.due:%M %H} * * * {'' if line.is_in_spool else line.user} {command}"
        text = f"CASE={name}\nMAILTO=ops@example.com\n{line.settings}\n{entry}\n"
        self.host.write(file_of(name), text, 0o600)

    def reset(self):
        self.host.run(
            "rm -rf /srv/out; mkdir /srv/out; cd /srv/out; mkdir -m 777 " + " ".join(self.names)
        )
        for process in self._of_lines():
            process.kill()

    def start_cron(self, seconds_early):
        """It has its own clock, locale and limit, and none of this process's ignored signals."""
        start = self.due - timedelta(seconds=seconds_early)
        self.host.run(
            "ulimit -Sl 32; umask 022; env -i --default-signal LC_PAPER=C "
            f"LD_PRELOAD={require(FAKETIME)} FAKETIME='@{start:%F %T}' "
            f"setsid -f /usr/sbin/{'crond -n' if CRONIE else 'cron -f'} >/dev/null 2>&1"
        )

    def cron_has_finished(self):
        if not any(self.host.path("/srv/mail").iterdir()):
            return False
        for _ in range(2):  # it sleeps only after it has started all lines
            cron, *others = (it for it in self.host.processes() if it.info["cmdline"] != SURVIVOR)
            if others or cron.info["status"] != "sleeping":
                return False
        return True

    def _of_lines(self):
        return [it for it in self.host.processes() if "CASE" in (it.info["environ"] or ())]

    def effects(self):
        """Return the files and the surviving processes of each line."""
        wait_for(
            lambda: all(it.info["cmdline"] == SURVIVOR for it in self._of_lines()),
            what="the background processes to end",
        )
        found = {
            name: {it.name: described(it) for it in self.host.path(f"/srv/out/{name}").iterdir()}
            for name in self.names
        }
        for it in self._of_lines():
            found[it.info["environ"]["CASE"]].setdefault("survivors", []).append(it.info["uids"])
        return found

    def mails(self):
        """Return what cron sent for each line, by recipient."""
        found = defaultdict(dict)
        for path in self.host.path("/srv/mail").iterdir():
            mail = email.message_from_string(text := path.read_text())
            for recipient in mail["To"].split(","):
                found[re.search("<CASE=(.*)>", text)[1]][recipient] = (
                    mail.get_payload().splitlines()
                )
        return found


def described(path: Path):
    status = path.stat()
    content = path.read_bytes() if path.is_file() else b""
    return [oct(status.st_mode), status.st_uid, status.st_gid, *content.splitlines()]


@contextlib.contextmanager
def site_and_node(directory, names):
    fleet = Fleet(directory, 1)
    with contextlib.closing(fleet), private_host() as host:
        fleet["n1"].inside = host.prefix
        site = Site(host, directory, names)
        with host.path(HELD).open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield site, fleet["n1"]


def start_node(site, node):
    node.start(environment={**os.environ, **site.clock.environment})
    node.fleet.start_cluster()


def adopt(site, node, **options):
    """Return the planned move of each line."""
    listed = node.get("/api/v1/discovered?refresh=true")["items"]
    ids = [it["id"] for it in listed if it["kind"] == "crontab"]
    started = node.post("/api/v1/discovered:adopt", {"ids": ids, **options})
    if started["request"]:
        path = f"/api/v1/discovered/requests/{started['request']}"
        wait_for(lambda: node.get(path)["is_finished"], what="the handover")
        assert {it["status"] for it in node.get(path)["items"]} == {"adopted"}
    by_file = {it["file"]: it for it in started["items"]}
    return {name: by_file[file_of(name)] for name in site.names}


def add_channels(node, chat, mail):
    node.change("PUT", f"{NOTIFICATIONS}/channels/chat", {"kind": "webhook", "url": chat.url})
    for team in ("ops", "data"):
        channel = {"kind": "email", "to": [f"{team}@example.com"]}
        node.change("PUT", f"{NOTIFICATIONS}/channels/{team}", channel)
    smtp = {"host": "127.0.0.1", "port": mail.port, "security": "none", "sender": "c@example.com"}
    node.change("PUT", f"{NOTIFICATIONS}/settings", {"channels": ["chat"], "smtp": smtp})


def finished_runs(node, count):
    runs = node.get("/api/v1/runs?limit=200")["items"]
    return len(runs) >= count and not any(map(is_active, runs)) and runs


def result_of(run):
    return run["reason"] or "succeeded" if run["state"] == "succeeded" else run["state"]


def outputs_sent(mail, job):
    return {
        recipient: message.get_content().partition("Output:")[2].strip().splitlines()
        for _, recipients, message in mail.mails
        if f"output of {job} " in message["Subject"]
        for recipient in recipients
    }


def test_adopted_lines_do_what_they_did_under_cron(tmp_path, subtests):
    with site_and_node(tmp_path, LINES) as (site, node), http_sink() as chat, smtp_sink() as mail:
        site.start_cron(seconds_early=10)
        wait_for(site.cron_has_finished, what="cron to have run all lines")
        under_cron, mailed = site.effects(), site.mails()
        assert b"REGION=eu west" in under_cron["plain"]["facts"]
        assert under_cron["server"]["survivors"]
        site.reset()

        start_node(site, node)
        add_channels(node, chat, mail)
        preview = adopt(site, node, dry_run=True)
        asked = {
            k: [it["kind"] for it in v["differences"]]
            for k, v in preview.items()
            if v["result"] != "ready"
        }
        assert asked == {
            name: line.confirm.split()
            for name, line in LINES.items()
            if line.confirm or line.result == REFUSED
        }
        moves = adopt(site, node, accept=[it.confirm for it in LINES.values() if it.confirm])
        names = {it["job"]: name for name, it in moves.items() if it["result"] == "started"}
        assert len(names) >= 60

        site.clock.sleep(int(site.due.timestamp() - time.time()) - 5)
        runs = wait_for(lambda: finished_runs(node, len(names)), what="all jobs to have run")
        adopted = site.effects()
        wait_for(lambda: not node.get(NOTIFICATIONS)["pending"], what="all notifications")
        assert not files_with(PASSWORD, node.data_dir)

    alerted = {it["job"]["name"] for it in chat.payloads() if it["event"] == "failure"}
    for job, name in names.items():
        with subtests.test(name):
            assert adopted[name] == under_cron[name]
            assert [result_of(it) for it in runs if it["job"] == job] == [LINES[name].result]
            assert (job in alerted) == (LINES[name].result == FAILED)
            sent = outputs_sent(mail, job)
            if LINES[name].confirm == "mail":
                assert sent.keys() != mailed[name].keys()
            else:
                assert sent == mailed[name]


def test_each_run_follows_the_host_as_it_is_then(tmp_path):
    with site_and_node(tmp_path, ["plain"]) as (site, node):
        host = site.host
        site.start_cron(seconds_early=3600)
        start_node(site, node)
        job = f"/api/v1/jobs/{adopt(site, node, accept=['mail'])['plain']['job']}"

        def run():
            site.reset()
            ended = node.fleet.wait_run(node.post(f"{job}/run")["id"])
            return ended, b"\n".join(site.effects()["plain"].get("facts", [])[3:]).decode()

        host.write("/etc/environment", "PGPASSWORD=rotated-since\n", 0o600)
        host.write("/etc/security/limits.conf", "app - nofile 333\n")
        for change in ("true", "kill $(cat /run/crond.pid); rm /etc/pam.d/cron*"):
            host.run(change)
            facts = run()[1]
            assert "PGPASSWORD=rotated-since" in facts
            assert re.search("open files +333 +333", facts)

            host.run("usermod -e 1 app")
            ended, facts = run()
            assert (ended["state"], facts) == ("failed", "")
            assert "has expired" in ended["detail"]
            host.run("usermod -e '' app")

        host.write("/srv/bin/work", '#!/bin/sh\necho "using $PGPASSWORD"\n', 0o755)
        assert node.call("GET", f"/api/v1/runs/{run()[0]['id']}/log").body == b"using ***\n"
        assert not files_with("rotated-since", node.data_dir)


def test_a_killed_run_cleans_up_before_its_session_is_closed(tmp_path):
    with site_and_node(tmp_path, ["plain"]) as (site, node):
        steps = "/srv/out/plain/steps"
        site.host.write(steps, "", 0o666)
        site.host.write("/srv/bin/hook", f"#!/bin/sh\necho $PAM_TYPE >>{steps}\n", 0o755)
        site.host.run("echo session required pam_exec.so /srv/bin/hook | tee -a /etc/pam.d/cron*")
        start_node(site, node)
        script = f"exec >>{steps}; trap 'echo cleanup; exit 5' TERM; /bin/sleep 1d & echo up; wait"
        job = {"name": "long", "script": script, "user": "app", "run_like": "cron"}
        node.post("/api/v1/jobs", job | {"kill_grace_seconds": 600})
        run = node.post("/api/v1/jobs/long/run")["id"]
        written = site.host.path(steps).read_text
        wait_for(lambda: "up" in written(), what="the script to start")
        node.post(f"/api/v1/runs/{run}/kill")
        ended = node.fleet.wait_run(run)
        assert (ended["state"], ended["exit_code"]) == ("killed", 5), ended
        assert written().split() == ["open_session", "up", "cleanup", "close_session"]


def test_a_node_with_fewer_privileges_than_cron_says_so(tmp_path):
    with site_and_node(tmp_path, ["root", "logged"]) as (site, node):
        site.start_cron(seconds_early=3600)
        node.inside = [*node.inside, "prlimit", "--nofile=2000", "nice", "setpriv"]
        node.inside += ["--bounding-set=-sys_module,-sys_nice,-sys_resource"]
        start_node(site, node)
        preview = adopt(site, node, dry_run=True)
        assert preview["logged"]["result"] == "ready"
        assert preview["root"]["result"] == "refused"
        assert "no CAP_SYS_MODULE," in preview["root"]["differences"][0]["text"]
        assert "`croncord_dropped_capabilities: []`" in preview["root"]["differences"][0]["text"]
        job = {"name": "limit", "script": "[ $(ulimit -Hn) = 2000 ]", "run_like": "cron"}
        node.post("/api/v1/jobs", job)
        ended = node.fleet.wait_run(node.post("/api/v1/jobs/limit/run")["id"])
        assert ended["state"] == "succeeded", ended
