"""Situations that do not depend on the size: distant nodes, and a replaced node."""

import contextlib
import os
import re
import shutil
import statistics
import time
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

from harness import Fleet, FleetNode, free_ports, wait_for
from measuring import Result, job_every_second, next_seconds
from slow_link import LOOPBACK, slow_links

BACKFILL_DAYS = 8
LOG_SPACE_BYTES = 6_000_000
GIVE_UP_SECONDS = 60
STABLE_SECONDS = 10


def distant(directory: Path, seconds: int) -> Iterator[Result]:
    """Run a job every second on three nodes, with and without a slow network between them."""
    (directory / "near").mkdir()
    with Fleet(directory / "near") as fleet:
        near, _ = every_second(fleet, seconds)
    (directory / "far").mkdir()
    with distant_fleet(directory / "far") as fleet:
        far, reasons = every_second(fleet, 6 * seconds)
    yield Result(
        "nodes 100 ms apart with 1 % loss",
        f"{len(far)} of {6 * seconds} started, median {statistics.median(far):.0f} ms late",
        f"no delay: {len(near)} of {seconds}, {statistics.median(near):.0f} ms",
        6 * seconds - len(far),
        "skipped",
        "none skipped",
        len(far) == 6 * seconds,
        f"latest start {max(far):.0f} ms; recorded reasons: {dict(reasons) or 'none'}",
    )


def every_second(fleet: Fleet, count: int) -> tuple[list[float], Counter[str]]:
    """Return the lateness of the runs that started, and the reasons in the run records."""
    leader = fleet.leader()
    with job_every_second(leader, fleet.directory) as lateness:
        seconds = next_seconds(count)
        time.sleep(count + 4)
        runs = leader.get("/api/v1/runs?job=every-second&limit=500")["items"]
        return lateness.of(seconds), Counter(run["reason"] for run in runs if run["reason"])


@contextlib.contextmanager
def distant_fleet(directory: Path) -> Iterator[Fleet]:
    """Start nodes that listen on other ports than they advertise, with a relay in between."""
    fleet = Fleet(directory)
    ports: dict[int, int] = {}
    for node in fleet.nodes:
        http, raft = free_ports(2)
        ports |= {_port(node.url): http, _port(node.raft): raft}
        node.inside = ["env", f"CRONCORD_ADVERTISE_HTTP={node.url}"]
        node.inside += [f"CRONCORD_ADVERTISE_RAFT={node.raft}"]
        node.url, node.raft = f"http://{LOOPBACK}:{http}", f"{LOOPBACK}:{raft}"
    with slow_links(ports), fleet:
        yield fleet


def _port(address: str) -> int:
    return int(address.rpartition(":")[2])


def replaced(directory: Path, _seconds: int) -> Iterator[Result]:
    """Make all nodes drop old logs for lack of space, then start one with an empty disk."""
    (directory / "replaced").mkdir()
    with Fleet(directory / "replaced") as fleet:
        runs = _backfill_logs(fleet)
        environment = os.environ | {"CRONCORD_OUTPUT_BYTES": str(LOG_SPACE_BYTES)}
        for node in fleet.nodes:
            node.stop()
        for node in fleet.nodes:
            node.start(environment=environment)
        fleet.wait_ready()
        oldest = f"/api/v1/runs/{min(runs)}"
        wait_for(
            lambda: all(node.call("GET", f"{oldest}/log").status != 200 for node in fleet.nodes),
            what="all nodes to drop the oldest log",
        )
        time.sleep(2)
        node, peer = fleet.followers()
        node.stop()
        shutil.rmtree(node.data_dir)
        node.start(environment=environment)
        fleet.wait_ready()
        wait_for(lambda: node.call("GET", oldest).status == 200, what="the run history")
        seconds, missing = _wait_until_none_missing(node)
        reason = node.get(oldest)["log"].get("unavailable")
        yield Result(
            "a replaced node whose peers dropped old logs",
            f"still asks after {seconds:.0f} s" if missing else f"gave up within {seconds:.0f} s",
            f"its peer: {_missing_copies(peer)} missing",
            missing,
            "missing",
            "gives up and says so",
            not missing and reason is not None,
            f"why the oldest run has no log, according to the API: {reason}",
        )


def _backfill_logs(fleet: Fleet) -> list[str]:
    """Write about 10 MB of logs for runs of the last days; returns the run IDs."""
    leader = fleet.leader()
    script = "head -c 300000 /dev/urandom | base64"
    leader.post("/api/v1/jobs", {"name": "noisy", "script": script, "schedule": "0 */6 * * *"})
    until = datetime.now(UTC) - timedelta(minutes=1)
    since = until - timedelta(days=BACKFILL_DAYS)
    backfill = {"since": since.isoformat(), "until": until.isoformat(), "max_parallel": 4}
    leader.post("/api/v1/jobs/noisy/backfill", backfill)
    wait_for(lambda: not leader.get("/api/v1/cluster")["open_runs"], what="the backfill")
    wait_for(lambda: not any(map(_missing_copies, fleet.nodes)), what="copies of all logs")
    return [run["id"] for run in leader.get("/api/v1/runs?job=noisy")["items"]]


def _wait_until_none_missing(node: FleetNode) -> tuple[float, int]:
    """Return for how long the node reported missing copies, and how many it reports at the end."""
    began = last_missing = time.monotonic()
    while True:
        missing, now = _missing_copies(node), time.monotonic()
        last_missing = now if missing else last_missing
        if now - last_missing > STABLE_SECONDS or last_missing - began > GIVE_UP_SECONDS:
            return last_missing - began, missing
        time.sleep(0.5)


def _missing_copies(node: FleetNode) -> int:
    metrics = node.call("GET", "/metrics").body.decode()
    (value,) = re.findall(r"^croncord_output_copies_missing (\d+)", metrics, re.MULTILINE)
    return int(value)
