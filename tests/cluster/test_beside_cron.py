"""The same crontab under cron and under CronCord: what its commands find."""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest

from tests.support.nodes.fake_clocks import FAKETIME, SleepyMachine, needs_faketime
from tests.support.nodes.fleet import TOKEN, wait_for
from tests.support.nodes.growing_fleet import GrowingFleet
from tests.support.prerequisites import require
from tests.support.system.system_cron import can_run, finish_commands, isolated, system_cron
from tests.support.waiting import HANG_SECONDS

pytestmark = [
    pytest.mark.cluster,
    needs_faketime,
    pytest.mark.skipif(not can_run(), reason="needs root and the package cron"),
]

FACTS = "(pwd; id; umask; ulimit -n; env | sort)"
LINES = f"""\
* * * * * root {FACTS} > OUT-root
* * * * * daemon {FACTS} > OUT-daemon
* * * * * daemon flock -n /dev/null -c 'echo ${{BASH_VERSION:-sh}}' > OUT-shell
* * * * * root cat > OUT-input%one%two\\%
* * * * * root echo 'a\\\\b' "c\\%d" 'x\\y' > OUT-backslashes
* * * * * root [ -x /none ] && /none
FOO = "bar baz"
PATH=/opt:/usr/bin:/bin
HOME=/srv
* * * * * daemon {FACTS} > OUT-settings
"""
JOBS = LINES.count("* * * * *")
OURS = ("CRONCORD_", "LANG=", "PYTHONUNBUFFERED=", "USER=")
"""Variables that only CronCord sets."""


@pytest.fixture
def place():
    """A directory that all users may write to."""
    with tempfile.TemporaryDirectory() as path:
        Path(path).chmod(0o777)
        yield Path(path)


def test_commands_find_what_they_find_under_cron(tmp_path, place):
    text = LINES.replace("OUT", f"{place}/${{CRONCORD_NODE:-cron}}")
    machine = SleepyMachine(tmp_path)
    fleet = GrowingFleet(tmp_path)
    node = fleet["n1"]
    node.start(environment={**os.environ, **machine.environment})
    with fleet:
        imported = fleet.command("import", "cron", "--system", "-", answer=text)
        assert imported.returncode == 0, imported.stderr
        # Both clocks are set shortly before the next minute. A slow start only costs one more minute.
        ahead = max(0, 57 - int(time.time()) % 60)
        machine.sleep(ahead)
        clock = {"LD_PRELOAD": require(FAKETIME), "FAKETIME": f"+{ahead}s"}
        with system_cron(tmp_path / "cron", text, **clock) as cron:
            files = 2 * (JOBS - 1)
            wait_for(lambda: len(list(place.iterdir())) == files, what="both to have run all")
            finish_commands(cron)
        runs = wait_for(lambda: ended(node), what="all runs to have ended")
        node.post("/api/v1/cluster/pause")  # the next minute would rewrite the files
        wait_for(lambda: ended(node), what="the last runs to have ended")
    assert {run["state"] for run in runs} == {"succeeded"}
    found = {path.name: facts(path) for path in place.iterdir()}
    ours = {name: lines for name, lines in found.items() if name.startswith("n1-")}
    assert ours == {name: found[name.replace("n1-", "cron-")] for name in ours}


PAM_FILES = {
    "environment": """\
PATH="/ignored:/usr/bin:/bin"
SHELL=/bin/bash
HOME=/srv
LANG=overridden
BOTH=environment
  export QUOTED='a b'
UNCLOSED="a b"\t
LITERAL=$QUOTED#comment
JOINED=a\\
 b
SPACED = no
REMOVED=1
REMOVED
""",
    "default/locale": "LANG=de_DE.UTF-8\n",
    "security/pam_env.conf": """\
EXPANDED DEFAULT=@{HOME}/${BOTH}/\\$x
PREFERRED DEFAULT=a OVERRIDE="b @{PAM_USER}"
FALLBACK DEFAULT=a OVERRIDE=${MISSING}
EMPTY DEFAULT=""
UNSET DEFAULT=
INVALID DEFAULT=a b
""",
    "security/limits.conf": "root - nofile 700\n@daemon - nofile 800\ndaemon - priority 7\n",
    "security/limits.d/more.conf": "* - nofile 900\n* - priority 3\n",
    "shadow": "".join(
        f"{user}:*:19000:0:99999:7::{expires}:\n"
        for user, expires in (("root", ""), ("daemon", ""), ("bin", ""), ("sys", 18262))
    ),
}
PAM_USERS = ("sys", "root", "daemon", "bin")


def test_jobs_get_what_pam_gives_them_under_cron(tmp_path, place):
    for name, content in PAM_FILES.items():
        (tmp_path / "cron/etc" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "cron/etc" / name).write_text(content)
    command = f"(ulimit -n; nice; env | sort) > {place}/${{CRONCORD_NODE:-cron}}-$LOGNAME"
    text = "BOTH=crontab\n" + "".join(f"@reboot {user} {command}\n" for user in PAM_USERS)
    with system_cron(tmp_path / "cron", text) as cron:
        wait_for(lambda: len(list(place.iterdir())) >= 3, what="cron to start the commands")
        finish_commands(cron)
    fleet = GrowingFleet(tmp_path)
    node = fleet["n1"]
    node.start()
    with fleet:
        importer = isolated(tmp_path / "cron", text.replace("@reboot", "0 0 29 2 *"))
        subprocess.run(
            [*importer, sys.executable, "-m", "croncord", "import", "cron", "/etc/crontab"],
            env={**os.environ, "CRONCORD_URL": node.url, "CRONCORD_TOKEN": TOKEN},
            timeout=HANG_SECONDS,
            check=True,
        )
        jobs = node.get("/api/v1/jobs")["items"]
        assert [job["user"] for job in jobs if job["paused"]] == ["sys"]
        for job in jobs:
            if not job["paused"]:
                node.post(f"/api/v1/jobs/{job['name']}/run")
        wait_for(lambda: ended(node, 3), what="all runs to have ended")
    assert not (place / "cron-sys").exists()
    for user in PAM_USERS[1:]:
        ours, theirs = place / f"n1-{user}", place / f"cron-{user}"
        assert all("LANG=de_DE.UTF-8\n" in path.read_text() for path in (ours, theirs))
        assert facts(ours) == facts(theirs)


def ended(node, count=JOBS):
    runs = node.get("/api/v1/runs")["items"]
    return len(runs) >= count and all(run["finished_at"] for run in runs) and runs


def facts(path):
    return [line for line in path.read_text().splitlines() if not line.startswith(OURS)]
