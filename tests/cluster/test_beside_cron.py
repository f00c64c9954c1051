"""The same crontab under cron and under CronCord: what its commands find."""

import os
import tempfile
import time
from pathlib import Path

import pytest
from fake_clocks import FAKETIME, SleepyMachine, needs_faketime
from fleet import wait_for
from growing_fleet import GrowingFleet
from system_cron import can_run, finish_commands, system_cron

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
        imported = fleet.command("crontab", "import", "--system", "-", answer=text)
        assert imported.returncode == 0, imported.stderr
        # Both clocks are set shortly before the next minute. A slow start only costs one more minute.
        ahead = max(0, 57 - int(time.time()) % 60)
        machine.sleep(ahead)
        clock = {"LD_PRELOAD": str(FAKETIME[0]), "FAKETIME": f"+{ahead}s"}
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


def ended(node):
    runs = node.get("/api/v1/runs")["items"]
    return len(runs) >= JOBS and all(run["finished_at"] for run in runs) and runs


def facts(path):
    return [line for line in path.read_text().splitlines() if not line.startswith(OURS)]
