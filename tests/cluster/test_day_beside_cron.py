"""A whole day of the same crontab under cron and under CronCord: each run with its time, user, place and end.

Of cron there are many processes, whose clocks are five minutes apart: in five minutes they live through the
day. The node is one, on a machine that sleeps from each minute in which cron ran something to the next: what
it would run in others becomes a row too. Both run at the speed of real machines. It takes seven minutes.
"""

import contextlib
import os
import time
from collections import Counter, defaultdict
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.cluster.test_beside_cron import facts, place  # noqa: F401  # a fixture
from tests.support.nodes.fake_clocks import FAKETIME, SleepyMachine, needs_faketime
from tests.support.nodes.fleet import wait_for
from tests.support.nodes.growing_fleet import GrowingFleet
from tests.support.prerequisites import require
from tests.support.system.system_cron import can_run, system_cron

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.slow,
    needs_faketime,
    pytest.mark.skipif(not can_run(), reason="needs root and the package cron"),
]

LINES = """\
17 */3 * * * root DO(hourly, true)
*/30 8-10 * * 1-5 daemon DO(office, true)
25 6 * * * root DO(daily, sh -c 'exit 3')
47 6 * * sun root DO(weekly, true)
52 6 1 * * bin DO(monthly, cat)%from cron%
0 4 1 * 1 daemon DO(either, sh -c 'kill -9 $$')
@daily bin DO(midnight, true)
59 23 31 12 * root DO(never, true)
FOO = "bar baz"
PATH=/opt:/usr/bin:/bin
HOME=/srv
5,35 13-14 * jan-dec * daemon DO(settings, false)
"""
DO = "o={out}={name}; (pwd; id; umask; env | sort; {what}) > $o; s=$?; echo ended $s >> $o; exit $s"
APART = timedelta(minutes=5)
AHEAD = timedelta(seconds=30)
"""So long before its first minute a cron is started."""


def crontab(out: str) -> str:
    """Return the lines, whose commands write to files that begin so."""
    lines = []
    for line in LINES.splitlines():
        before, found, call = line.partition("DO(")
        do, _, after = call.rpartition(")")
        name, _, what = do.partition(", ")
        lines.append(before + (DO.format(name=name, what=what, out=out) + after if found else ""))
    return "\n".join(lines) + "\n"


def stamp(minute: datetime) -> str:
    return f"{minute:%Y-%m-%dT%H:%M}:00.000Z"


def has_ended(path: Path) -> bool:
    return "\nended " in path.read_text()


def run_crons(day: datetime, directory: Path, found: Path) -> None:
    """Have crons live through a day; files of their commands begin with the minute."""
    with contextlib.ExitStack() as crons:
        for n in range(timedelta(days=1) // APART):
            off = round((day + n * APART - AHEAD - datetime.now(UTC)).total_seconds())
            clock = {"LD_PRELOAD": require(FAKETIME), "FAKETIME": f"+{off}s"}
            text = crontab(f"{found}/{off}-$(date +\\%s)")
            crons.enter_context(system_cron(directory / str(n), text, **clock))
        time.sleep((AHEAD + APART).total_seconds() - 5)
    wait_for(lambda: all(map(has_ended, found.iterdir())), what="all commands to have ended")
    for path in found.iterdir():
        seen, _, name = path.name.partition("=")
        off, _, second = seen.partition("-")
        minute = datetime.fromtimestamp(int(off) + int(second), UTC)
        path.rename(found / f"{stamp(minute)}={name}")


def test_every_run_of_a_day_is_as_under_cron(tmp_path, place):  # noqa: F811
    midnight = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
    day = (midnight.replace(day=1) + timedelta(days=32)).replace(day=1)  # the first of a month
    under_cron, here = place / "cron", place / "here"
    for folder in (under_cron, here):
        folder.mkdir()
        folder.chmod(0o777)
    run_crons(day, tmp_path, under_cron)
    wanted = {path.name: facts(path) for path in under_cron.iterdir()}

    by_minute = defaultdict(list)
    for name in wanted:
        by_minute[datetime.fromisoformat(name.partition("=")[0])].append(name)
    machine = SleepyMachine(tmp_path)
    with GrowingFleet(tmp_path) as fleet:
        node = fleet["n1"]
        node.stop()
        sleep_until(machine, day - timedelta(seconds=30))
        node.start(environment={**os.environ, **machine.environment})
        fleet.wait_ready()
        text = crontab(f"{here}/$CRONCORD_NOMINAL_TIME")
        imported = fleet.command("import", "cron", "--system", "-", answer=text)
        assert imported.returncode == 0, imported.stdout
        for minute, names in sorted(by_minute.items()):
            sleep_until(machine, minute - timedelta(seconds=3))
            paths = [here / name for name in names]
            wait_for(
                lambda p=paths: all(it.exists() and has_ended(it) for it in p), what=str(names)
            )
        sleep_until(machine, day + timedelta(days=1, seconds=-30))
        rows = runs_until_now(fleet, node)
    assert {path.name: facts(path) for path in here.iterdir()} == wanted
    ends = Counter(int(lines[-1].removeprefix("ended ")) for lines in wanted.values())
    assert Counter(row["exit_code"] for row in rows) == ends  # a missed tick has a row without one


def runs_until_now(fleet, node) -> list[dict]:
    """Return all run records, once a later scheduled time has been decided and nothing is active."""
    node.post("/api/v1/jobs", {"name": "later", "script": "true", "schedule": "* * * * * *"})
    later = wait_for(lambda: node.get("/api/v1/runs?job=later")["items"], what="a later run")
    fleet.wait_run(later[-1]["id"])

    def ended():
        rows = node.get("/api/v1/runs?limit=1000")["items"]
        rows = [row for row in rows if row["job"] != "later"]
        return not any(row["state"] in ("pending", "running") for row in rows) and rows

    return wait_for(ended, what="all runs to have ended")


def sleep_until(machine: SleepyMachine, moment: datetime) -> None:
    machine.sleep(round((moment - datetime.now(UTC)).total_seconds()))
