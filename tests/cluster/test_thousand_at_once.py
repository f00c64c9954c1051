"""A thousand jobs are due at one instant, and something dies in the middle of it."""

import os
import re
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial

import psutil
import pytest

from tests.support.nodes.fleet import HANG_SECONDS, Fleet, FleetNode, wait_for

pytestmark = pytest.mark.cluster

COUNT = 1000
NAMES = [f"job-{number:04}" for number in range(COUNT)]
SCRIPT = "echo $CRONCORD_JOB $CRONCORD_NOMINAL_TIME >> {witness}\necho made by $CRONCORD_JOB\n"
BURST_SECONDS = 3 * HANG_SECONDS
OPEN = {"pending", "running", "retrying"}


def in_lots(deed, things) -> list:
    with ThreadPoolExecutor(8) as pool:
        return list(pool.map(deed, things))


def kill_daemon(node: FleetNode) -> None:
    node.kill()


def kill_keepers(node: FleetNode) -> None:
    """Those that start scripts and those that watch over them, whose parent is the daemon."""
    for keeper in psutil.Process(node.process.pid).children():
        with suppress(psutil.NoSuchProcess):
            keeper.kill()


def kill_machine(node: FleetNode) -> None:
    daemon = psutil.Process(node.process.pid)
    daemon.suspend()  # it starts nothing more while the list is read
    there = daemon.children(recursive=True)
    node.kill()
    while there:
        heirs = []
        for process in there:
            try:
                heirs += process.children(recursive=True)
                process.kill()
            except psutil.NoSuchProcess:
                continue
        there = heirs


def change_all(fleet: Fleet, change) -> list:
    """Do something to each job, and note how long that takes: the next instant is planned by it."""
    begun = time.monotonic()
    results = in_lots(change, NAMES)
    fleet.seconds_for_all = time.monotonic() - begun
    return results


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    place = tmp_path_factory.mktemp("thousand")
    place.chmod(0o755)
    with Fleet(place, 3) as nodes:
        job = {"script": SCRIPT.format(witness=place / "witness"), "schedule": "@manual"}
        change_all(nodes, lambda name: nodes.nodes[0].post("/api/v1/jobs", {**job, "name": name}))
        (place / "witness").touch(mode=0o666)
        (place / "witness").chmod(0o666)
        yield nodes


def make_all_due_at_once(fleet: Fleet) -> str:
    """Schedule every job for one instant that has not come yet, and return it."""
    leader = fleet.leader()
    for _ in range(5):
        at = datetime.fromtimestamp(int(time.time() + 4 + 2 * fleet.seconds_for_all), UTC)
        instant = f"{at:%Y-%m-%dT%H:%M:%S.000Z}"
        change = {"schedule": f"@at {instant}"}
        statuses = change_all(
            fleet, lambda name, to=change: leader.call("PATCH", f"/api/v1/jobs/{name}", to).status
        )
        if set(statuses) == {200} and datetime.now(UTC) < at:
            return instant
        # Runs of the jobs that were changed in time would overlap with those of the next instant.
        wait_for(lambda at=at: is_idle_after(leader, at), BURST_SECONDS, "the early runs to end")
    raise AssertionError("the jobs were changed too slowly each time")


def is_idle_after(node: FleetNode, at: datetime) -> bool:
    return datetime.now(UTC) > at and node.get("/api/v1/cluster")["open_runs"] == 0


def started(fleet: Fleet, instant: str) -> list[str]:
    lines = (fleet.directory / "witness").read_text()
    return re.findall(rf"^(job-\d+) {re.escape(instant)}$", lines, re.MULTILINE)


@contextmanager
def ahead_of_all_others():
    """Run at real-time priority where that is allowed. `nice` counts within a session only, and each run has two."""
    with suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
    try:
        yield
    finally:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))


def kill_in_a_burst(fleet: Fleet, whom: str, kill) -> str:
    """Kill when some scripts have begun and others have not; returns their instant."""
    for _ in range(5):
        instant = make_all_due_at_once(fleet)
        victim = fleet.leader() if whom == "leader" else fleet.followers()[0]
        with ahead_of_all_others():
            is_in_time = (
                len(wait_for(partial(started, fleet, instant), BURST_SECONDS, "a start")) < COUNT
            )
            if is_in_time:
                kill(victim)
        if is_in_time:
            if not victim.is_alive:
                victim.start()
            return instant
        wait_for(partial(ended, victim, instant), BURST_SECONDS, "the end of all")
    raise AssertionError("it was over each time before something could die")


def rows_of(node: FleetNode, instant: str) -> list[dict]:
    rows, cursor = [], ""
    while True:
        page = node.get(f"/api/v1/runs?since={instant}&limit=1000{cursor}")
        rows += [row for row in page["items"] if row["nominal_time"] == instant]
        if not page["next_cursor"]:
            return rows
        cursor = "&cursor=" + page["next_cursor"]


def ended(node: FleetNode, instant: str) -> list[dict]:
    rows = rows_of(node, instant)
    return rows if len(rows) >= COUNT and not OPEN & {row["state"] for row in rows} else []


@pytest.mark.parametrize(
    ("whom", "kill"),
    [
        ("leader", kill_daemon),
        ("follower", kill_daemon),
        ("leader", kill_keepers),
        ("follower", kill_machine),
    ],
)
def test_each_of_a_thousand_runs_has_one_correct_record(fleet, whom, kill):
    instant = kill_in_a_burst(fleet, whom, kill)
    fleet.wait_ready()
    reader = fleet.followers()[0]
    rows = wait_for(lambda: ended(reader, instant), BURST_SECONDS, "the end of all")
    assert sorted(row["job"] for row in rows) == NAMES
    starts = Counter(started(fleet, instant))
    assert max(starts.values()) == 1
    # What had not begun starts later; only a script that died with its machine is lost.
    succeeded = [row for row in rows if row["state"] == "succeeded"]
    others = {(row["state"], row["reason"]) for row in rows if row["state"] != "succeeded"}
    assert others <= ({("lost", "runner_killed")} if kill is kill_machine else set())
    assert {row["job"] for row in succeeded} <= starts.keys()
    outputs = in_lots(
        lambda row: reader.call("GET", f"/api/v1/runs/{row['id']}/log").body, succeeded
    )
    assert outputs == [f"made by {row['job']}\n".encode() for row in succeeded]
