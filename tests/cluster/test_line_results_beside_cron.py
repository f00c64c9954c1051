"""Runs lines under the real cron, then as imported jobs, then as adopted ones.

Each time, their work first succeeds and then fails. Every program records its call.
"""

import contextlib
import fcntl
from datetime import datetime, timedelta

import pytest

from tests.support.nodes.fake_clocks import FAKETIME, needs_faketime
from tests.support.nodes.fleet import Fleet, wait_for
from tests.support.prerequisites import require
from tests.support.system.private_host import private_host
from tests.support.system.system_cron import can_run

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.full,
    needs_faketime,
    pytest.mark.skipif(not can_run(), reason="needs root and the package cron"),
]

RECORD = 'echo "${0##*/} $*" >>/srv/calls/$CASE'
PROGRAMS = {
    "work": f"{RECORD}; echo row; echo noise; [ ! -e /srv/broken ] || exit 3",
    "reader": 'echo "reader $(cat)" >>/srv/calls/$CASE; [ ! -e /srv/broken ] || exit 3',
    "stream": f"{RECORD}; [ ! -e /srv/broken ] || exit 3; trap '' PIPE; yes 2>&-",
    "other": RECORD,
    "ping": RECORD,
    "unreachable": f"{RECORD}; exit 7",
}
FOLLOW_THEIR_WORK = r"""
work
work >/dev/null 2>&1
cd /srv && work --all >> ~~ 2>&1
nice -n 5 timeout 1h work
work | gzip -n > ~~
work 2>&1 | tee -a ~~
work | grep -v noise >> ~~
work | grep absent
work | grep -c absent > ~~
work | sort | uniq -c | cat > ~~
work | gzip -n > ~~ && ping done
work | cat || other alert
work | grep -q absent && other alert
stream | head -n 1
stream | sh -c 'read row'
echo data | reader
cat /etc/hostname | reader | cat
work > ~~; other rotate
work > ~~; find /srv/out -name 'old-*' -delete
work; echo done >> ~~
work; echo "exit code $?" >> ~~
work; ping $?
work; unreachable $?
work; exit 0
other prepare; work; other clean
work && ping ok
work && ping ok || ping failed
work || other alert
work || echo failed | cat >> ~~
work || { other alert; exit 1; }
work; [ -s /srv/absent ] && other alert
work; grep absent /etc/hostname
ping start; work; ping $?
(work; other) >> ~~ 2>&1
{ work; other; } | cat
for it in a b; do work $it; other $it; done
out=$(work) || other "$out"
sh -c 'work | cat; other'
bash -c "cd /srv && work | cat"
mkdir /srv 2>/dev/null; work
[ -d /srv/out ] || mkdir /srv/out; work
[ -x /srv/bin/work ] && work
test -e /srv/absent || work
[ "$(date +\%u)" != 8 ] && work | cat
command -v work >/dev/null && work; ping $?
if [ -d /srv ]; then work; other; fi
flock -n ~~ work
flock -w 0 ~~ -c 'work; other'
cd /srv && flock -n ~~ work 2>&1 | cat
(flock -n 9 || exit 1; work; other) 9>~~
reader; other%first%second
reader | cat%it's $input
""".strip().splitlines()
DO_NOTHING = r"""
flock -n /srv/held work
flock -w 0 /srv/held -c 'work'
cd /srv && flock -n held work >> ~~ 2>&1
flock -n /srv/held work | cat
flock -n /srv/held work; ping $?
(flock -n 9 || exit 1; work) 9>/srv/held
[ "$(date +\%u)" = 8 ] && work
test 1 -eq 1 || work
grep -q absent /etc/hostname && work
cd /srv && [ -s absent ] && work
[ -s /srv/absent ] && work; echo checked >> ~~
if [ -s /srv/absent ]; then work; fi
mountpoint -q /srv/bin && work
pgrep -f dormantd >/dev/null || work dormantd
""".strip().splitlines()
IGNORE_FAILURE = ["work || true", "work || [ $? = 3 ]", "if ! work; then other; fi"]
RESULTS = {
    **dict.fromkeys(FOLLOW_THEIR_WORK, ("succeeded", "failed")),
    **dict.fromkeys(DO_NOTHING, ("nothing_to_do", "nothing_to_do")),
    **dict.fromkeys(IGNORE_FAILURE, ("succeeded", "succeeded")),
}
"""If the work is healthy, and if it is broken."""
LINES = dict(enumerate(RESULTS))
FILE = "/etc/cron.d/lines"


def crontab(due):
    entries = (
        f"CASE={number}\n{due:%M %H} * * * root {line.replace('~~', f'/srv/out/{number}')}\n"
        for number, line in LINES.items()
    )
    return "PATH=/srv/bin:/usr/bin:/bin\nMAILTO=''\n" + "".join(entries)


def prepare(host, *, is_broken):
    host.run("rm -rf /srv/calls /srv/out /srv/broken; mkdir /srv/calls /srv/out")
    if is_broken:
        host.write("/srv/broken", "")


def effects(host):
    """Return the calls and the file of each line."""
    found = {}
    for number, line in LINES.items():
        paths = (host.path(f"/srv/{folder}/{number}") for folder in ("calls", "out"))
        found[line] = [it.read_bytes() if it.exists() else None for it in paths]
    return found


def under_cron(host, due, *, is_broken):
    prepare(host, is_broken=is_broken)
    start = due - timedelta(seconds=3)
    host.run(
        f"env -i --default-signal LD_PRELOAD={require(FAKETIME)} FAKETIME='@{start:%F %T}' "
        "setsid -f /usr/sbin/cron -f >/dev/null 2>&1"
    )
    wait_for(lambda: any(host.path("/srv/calls").iterdir()), what="cron to start the lines")

    def idle_cron():
        for _ in range(2):  # it sleeps only after it has started all lines
            found = [it for it in host.processes() if it.info["cmdline"] != ["sleep", "infinity"]]
            if len(found) > 1 or found[0].info["status"] != "sleeping":
                return None
        return found[0]

    cron = wait_for(idle_cron, what="cron to have run all lines")
    cron.kill()
    wait_for(lambda: not cron.is_running() or cron.status() == "zombie", what="cron to end")
    return effects(host)


def as_jobs(host, node, *, is_broken):
    prepare(host, is_broken=is_broken)
    results = {}
    for job in node.get("/api/v1/jobs?limit=200")["items"]:  # one by one, for the line with pgrep
        run = node.fleet.wait_run(node.post(f"/api/v1/jobs/{job['name']}/run")["id"])
        is_idle = run["reason"] == "nothing_to_do"
        results[LINES[int(job["environment"]["CASE"])]] = run["reason"] if is_idle else run["state"]
    return effects(host), results


def import_lines(host, node):
    text = host.path(FILE).read_text()
    wish = {"text": text, "kind": "system-crontab", "file": FILE, "node": "n1", "paused": True}
    node.post("/api/v1/jobs:import", wish)


def adopt_lines(_host, node):
    listed = node.get("/api/v1/discovered?refresh=true")["items"]
    ids = [it["id"] for it in listed if it["file"] == FILE]
    started = node.post("/api/v1/discovered:adopt", {"ids": ids})
    assert [it["reason"] for it in started["items"] if it["result"] != "started"] == []
    path = f"/api/v1/discovered/requests/{started['request']}"
    wait_for(lambda: node.get(path)["is_finished"], what="the handover")


def test_imported_and_adopted_lines_run_what_cron_runs_and_have_the_result_of_their_work(tmp_path):
    assert len(LINES) >= 60
    due = (datetime.now().astimezone() + timedelta(hours=6)).replace(second=0)
    fleet = Fleet(tmp_path, 1)
    with contextlib.closing(fleet), private_host() as host:
        for name, text in PROGRAMS.items():
            host.write(f"/srv/bin/{name}", f"#!/bin/sh\n{text}\n", 0o755)
        host.write(FILE, crontab(due), 0o600)
        host.write("/srv/held", "")
        with host.path("/srv/held").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            expected = [under_cron(host, due, is_broken=it) for it in (False, True)]
            assert expected[1]["work; ping $?"][0] == b"work \nping 3\n"

            host.run("setsid -f /usr/sbin/cron -f >/dev/null 2>&1")
            node = fleet["n1"]
            node.inside = host.prefix
            node.start()
            fleet.start_cluster()
            for move in (import_lines, adopt_lines):
                for job in node.get("/api/v1/jobs?limit=200")["items"]:
                    node.change("DELETE", f"/api/v1/jobs/{job['name']}")
                move(host, node)
                for is_broken in (False, True):
                    seen, results = as_jobs(host, node, is_broken=is_broken)
                    assert seen == expected[is_broken], move
                    assert results == {line: it[is_broken] for line, it in RESULTS.items()}, move
