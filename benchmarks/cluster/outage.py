"""A cluster that restarts after a weekend, with 1,000 jobs that are due every five minutes.

    python benchmarks/cluster/outage.py [--jobs 1000] [--hours 62] [--seconds 600] [--kill-leader]

Three real members get their jobs in the past (needs libfaketime), and restart with the real clock. The
program waits until every missed time has a record, or for `--seconds`. It prints the leader changes,
the CPU time of a member's main thread during each `/healthz` request, and when scripts started.
"""

import argparse
import contextlib
import math
import re
import tempfile
import threading
import time
from collections import Counter
from datetime import datetime
from pathlib import Path

from harness import (
    TICK_SECONDS,
    WITNESS,
    Client,
    FleetNode,
    each_at_once,
    echo,
    footprint,
    heading,
    machine,
    starts,
    tell,
    wait_for,
)

from tests.support.nodes.fake_clocks import ClockFleet

PERIOD_SECONDS = 300
NEXT_DUE_SECONDS = 120
"""From the creation of the jobs to their first time after the restart, at least."""
JOBS_CHECKED = 30


class HealthProbe(threading.Thread):
    """Requests a member's `/healthz` ten times a second."""

    def __init__(self, node: FleetNode) -> None:
        super().__init__(daemon=True)
        self._node = node
        self.cpu_seconds: list[float] = []
        self.stop = threading.Event()

    def run(self) -> None:
        while not self.stop.wait(0.1):
            with contextlib.suppress(OSError):  # it is starting, or was killed
                before = self._main_thread_seconds()
                self._node.call("GET", "/healthz")
                self.cpu_seconds.append(self._main_thread_seconds() - before)

    def _main_thread_seconds(self) -> float:
        pid = self._node.process.pid
        fields = Path(f"/proc/{pid}/task/{pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) * TICK_SECONDS


class PastFleet(ClockFleet):  # type: ignore[misc]  # the tests are not typed
    """A cluster that first starts a week ago."""

    def start_nodes(self) -> None:
        for node in self.nodes:
            self.set_clock(node, "-7d")
            self.start(node)

    def clock_of(self, name: str) -> dict[str, str]:
        # With this workaround of libfaketime, a busy node stalls for seconds.
        return {**super().clock_of(name), "FAKETIME_FORCE_MONOTONIC_FIX": "0"}


def led_term(node: FleetNode) -> int:
    """Return the Raft term, or 0 if the node knows no leader."""
    with contextlib.suppress(OSError):  # it is starting
        answer = node.call("GET", "/api/v1/cluster?stale=allow")
        if answer.status == 200 and answer.json()["leader"]:
            return int(answer.json()["term"])
    return 0


def missed(node: FleetNode) -> int:
    text = Client(node).raw("GET", "/metrics").decode()
    return int(re.findall(r'croncord_runs_ended_total{state="missed"} (\d+)', text)[0])


def recorded_times(node: FleetNode, job: str) -> list[float]:
    client, cursor, times = Client(node), "", list[float]()
    while True:
        page = client.call("GET", f"/api/v1/runs?job={job}&limit=200{cursor}")
        times += (datetime.fromisoformat(it["nominal_time"]).timestamp() for it in page["items"])
        if not page["next_cursor"]:
            return sorted(times)
        cursor = f"&cursor={page['next_cursor']}"


def create_jobs(nodes: ClockFleet, names: list[str], witness: Path, hours: int) -> range:
    """Create jobs that began `hours` ago. Returns the scheduled times that the outage covers."""
    first = math.ceil((time.time() + NEXT_DUE_SECONDS) / 60) * 60 - 3600 * hours
    job = {
        "schedule": f"{first // 60 % 5}-59/5 * * * *",
        "start_at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(first)),
        "script": WITNESS % witness,
    }
    each_at_once(
        nodes.leader(),
        8,
        names,
        lambda it, name: it.raw("POST", "/api/v1/jobs", job | {"name": name}),
    )
    return range(first, first + 3600 * hours, PERIOD_SECONDS)


def check_records(nodes: ClockFleet, names: list[str], late: range) -> None:
    """Print for each member how many jobs of a sample have one record for each late time."""
    sample = names[:: math.ceil(len(names) / JOBS_CHECKED)]
    for node in nodes.alive():
        whole = sum(recorded_times(node, name)[: len(late)] == [*late] for name in sample)
        echo(f"{node.name}: {whole} of {len(sample)} checked jobs have one record for each time")


def measure(nodes: ClockFleet, options: argparse.Namespace) -> None:
    witness = nodes.directory / "witness"
    names = [f"job-{number:04}" for number in range(options.jobs)]
    late = create_jobs(nodes, names, witness, options.hours)
    expected = len(names) * (len(late) - 1)  # the newest is caught up
    for node in nodes.nodes:
        node.stop()
    for node in nodes.nodes:
        node.start()
    restarted_at = time.time()
    probes = [HealthProbe(node) for node in nodes.nodes]
    for probe in probes:
        probe.start()
    term = wait_for(lambda: max(map(led_term, nodes.nodes)))
    elected_at = time.time()
    echo(f"a leader was known {elected_at - restarted_at:.1f} s after the restart")
    follower = nodes.followers()[0]
    if options.kill_leader:
        wait_for(lambda: missed(follower) > expected / 4, options.seconds)
        nodes.leader().kill()
    while (count := missed(follower)) < expected and time.time() < elected_at + options.seconds:
        time.sleep(2)
    echo(f"{count} of {expected} missed times recorded after {time.time() - elected_at:.0f} s")
    for probe in probes:
        probe.stop.set()
    begun = starts(witness)
    heading(machine(), "s")
    tell("main thread's CPU time during /healthz", [s for it in probes for s in it.cpu_seconds])
    tell(
        "catch-up runs, after the election",
        [it.at - elected_at for it in begun if it.nominal < late.stop],
    )
    tell(
        "later runs, after their time",
        [it.at - it.nominal for it in begun if it.nominal >= late.stop],
    )
    echo(f"first script: {min(it.at for it in begun) - restarted_at:.1f} s after the restart")
    twice = len(begun) - len(Counter((it.job, it.nominal) for it in begun))
    memory = max(footprint(node.process.pid).own_mib for node in nodes.alive())
    echo(
        f"further terms: {led_term(follower) - term}; started twice: {twice}; memory: {memory:.0f} MiB"
    )
    check_records(nodes, names, late)


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--jobs", type=int, default=1000)
    parser.add_argument("--hours", type=int, default=62, help="at most 83, for the retention limit")
    parser.add_argument("--seconds", type=int, default=600)
    parser.add_argument("--kill-leader", action="store_true", help="after a quarter of the records")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="croncord-bench-") as place:
        Path(place).chmod(0o755)
        with PastFleet(Path(place)) as nodes:
            measure(nodes, options)


if __name__ == "__main__":
    main()
