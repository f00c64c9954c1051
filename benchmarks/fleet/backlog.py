"""Measures how the backlogs of autonomous jobs reach the cluster, and how they delay other runs.

    python benchmarks/fleet/backlog.py [--only SCENARIO...] [--minutes N] [--workers 200]

See `benchmarks/README.md` for the method. The exit status is 1 if a run lacks its result or log, or
a probe did not start. The logs are then kept.
"""

import argparse
import math
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

sys.path.extend(
    str(Path(__file__).resolve().parents[1] / it) for it in ("aims", "cluster", "scale")
)

from comparing import compile_sources, number_text
from harness import FleetNode, footprint, free_ports, machine, starts, wait_for
from hosts import HANG_SECONDS, HERE, Hosts, Job, Plan, Version, new_hosts, progress
from meters import Figures, Meter, profiled
from outage_controls import CUT_OFF, LOOK
from run_checks import count_faults

from tests import ROOT

SCENARIOS = ("worker-cut", "worker-off", "fleet-cut", "fleet-off", "member-off")
MINUTES = {"worker": 3 * 24 * 60, "member": 3 * 24 * 60, "fleet": 60}
SCRIPT = """echo "$EPOCHREALTIME $CRONCORD_NOMINAL_TIME $CRONCORD_JOB $CRONCORD_RUN_ID" >> %s
echo "done $CRONCORD_RUN_ID"
"""
SETTLE_SECONDS = 3
DRAIN_SECONDS_MAX = 900


class Scenario:
    def __init__(self, hosts: Hosts, name: str, options: argparse.Namespace) -> None:
        self._hosts, self._clock, self._name, self._options = hosts, hosts.clock, name, options
        self._owner, self._outage = name.split("-")
        self._witness, self._probes = hosts.directory / "starts", hosts.directory / "probes"
        self._real: list[FleetNode] = []
        """The real node with the backlog, if there is one."""
        self._figures: Figures = {}

    def measure(self) -> Figures:
        hosts = self._hosts
        program = (str(HERE / "outage_controls.py"), str(hosts.directory))
        first = (time.time() // 60 + 60) * 60
        times = [first + 60 * it for it in range(self._options.minutes or MINUTES[self._owner])]
        self._clock.skip_to(first - 1800)
        self._witness.touch()
        with hosts.running(program):
            names = self._join(program)
            without_jobs = self._sizes("without jobs")
            self._clock.skip_to(first - 59)
            hosts.apply(
                [_job(it, it, "* * * * *", self._witness) | {"autonomous": True} for it in names]
            )
            wait_for(self._is_confirmed, HANG_SECONDS, "the nodes to confirm their jobs")
            self._begin_outage()
            progress(f"{self._name}: running {len(times)} minutes on {len(names)} nodes")
            self._run(times, len(names))
            with_backlog = self._sizes("with the backlog")
            self._drain()
            self._figures |= without_jobs | with_backlog | self._sizes("afterwards")
            self._check({(name, at) for name in names for at in times})
        return self._figures

    def _join(self, program: tuple[str, ...]) -> list[str]:
        """Return the names of the nodes that get a job."""
        hosts = self._hosts
        if self._owner == "fleet":
            hosts.join_workers()
            return [name for it in hosts.workers for name in it.names]
        node = hosts.nodes[0]
        if self._owner == "worker":
            token = hosts.directory / "join-token"
            token.write_text(hosts.join_token())
            arguments = ["--role", "worker", "--join", node.url, "--join-token-file", str(token)]
            node = FleetNode(hosts, "w1", *free_ports(2), arguments)
            node.PROGRAM = program
            node.start(environment=hosts.plan.workers.environment())
            self._wait_until_up(node)
        self._real = [node]
        return [node.name]

    def _wait_until_up(self, node: FleetNode) -> None:
        def is_up() -> bool:
            view = self._hosts.nodes[0].call("GET", f"/api/v1/nodes/{node.name}").json()
            return view.get("state") == "up" and view["cpu_percent"] is not None

        wait_for(is_up, what=f"{node.name} to be up")

    def _is_confirmed(self) -> bool:
        jobs = self._hosts.nodes[0].get("/api/v1/jobs?limit=1000")["items"]
        return not any(it.get("unconfirmed_nodes") for it in jobs)

    def _look(self) -> None:
        for it in (*self._real, *self._hosts.workers):
            os.kill(it.process.pid, LOOK)

    def _begin_outage(self) -> None:
        (self._hosts.directory / CUT_OFF).touch()
        self._look()
        for node in self._hosts.nodes:
            if self._outage == "off" and node not in self._real:
                node.kill()
        time.sleep(SETTLE_SECONDS)

    def _run(self, times: list[float], count: int) -> None:
        """Skip to each minute as soon as the scripts of the previous one have started."""
        with self._witness.open() as witness:
            for number, at in enumerate(times, 1):
                self._clock.skip_to(at)
                self._look()
                if self._real:
                    _poll(witness.readline)
                    _poll(lambda: len(self._run_directories("runs")) < 5)
                else:
                    _poll(lambda due=number * count: self._hosts.counts()["started"] >= due)  # type: ignore[misc]
        time.sleep(SETTLE_SECONDS)

    def _run_directories(self, parent: str) -> list[Path]:
        return [path for it in self._real for path in (it.data_dir / parent).glob("*.1")]

    def _is_drained(self) -> bool:
        counts = self._hosts.counts()
        return counts["started"] == counts["finished"] and not self._run_directories("runs/ended")

    def _drain(self) -> None:
        hosts = self._hosts
        progress("  ending the outage")
        hosts.start_nodes()
        hosts.wait_ready()
        probes = dict([self._add_probe(hosts.nodes[1])])
        meter, term = Meter(hosts), hosts.status()["term"]
        with profiled(hosts, self._options.profile, self._name):
            (hosts.directory / CUT_OFF).unlink()
            probes.update(map(self._add_probe, self._real))
            give_up_at = time.monotonic() + DRAIN_SECONDS_MAX
            while not self._is_drained() and time.monotonic() < give_up_at:
                time.sleep(1)
            used, last = meter.read(), max(math.ceil(self._clock.now()), *probes.values())
        self._clock.sleep_until(last + SETTLE_SECONDS)
        due = {(job, at) for job, first in probes.items() for at in range(first, last + 1)}
        shift = self._clock.now() - time.time()
        started = [it for it in starts(self._probes) if (it.job, it.nominal) in due]
        delays = [it.at + shift - it.nominal for it in started] or [math.inf]
        begin = min(probes.values())
        for it, delay in zip(started, delays, strict=False):
            if delay > 1:
                progress(f"  {it.job} of second {it.nominal - begin:.0f} was {delay:.1f} s late")
        self._figures |= {
            "time to drain, s": used["seconds"],
            "CPU time of the leader, s": used["leader_ms"] / 1000,
            "growth of a member's history and logs, MB": used["stored_kb"] / 1000,
            "probes": len(due),
            "probes: median start delay, s": statistics.median(delays),
            "probes: longest start delay, s": max(delays),
            "leader changes": hosts.status()["term"] - term,
            "faults": len(due) - len(started),
        }
        if len(due) > len(started):
            progress(f"  FAULT: {len(due) - len(started)} probes did not start")

    def _add_probe(self, node: FleetNode) -> tuple[str, int]:
        """Create an ordinary job for every second. Return its name and its first counted time."""
        self._wait_until_up(node)
        name = f"probe-{node.name}"
        self._hosts.apply([_job(name, node.name, "* * * * * *", self._probes)])
        return name, math.ceil(self._clock.now())

    def _sizes(self, when: str) -> Figures:
        if self._owner != "worker":
            return {}
        (node,) = self._real
        # It reports an error if a probe's directory vanishes.
        listing = subprocess.run(["du", "-sk", node.data_dir], capture_output=True, check=False)
        return {
            f"worker's disk use {when}, MiB": int(listing.stdout.split()[0]) / 1024,
            f"worker's memory {when}, MiB": footprint(node.process.pid).own_mib,
        }

    def _check(self, due: set[tuple[str, float]]) -> None:
        progress("  checking records and logs")
        hosts, observed = self._hosts, self._hosts.take_observed()
        observed.starts += ((it.mark, it.job, it.nominal, it.at) for it in starts(self._witness))
        observed.starts = [it for it in observed.starts if it[1:3] in due]
        self._figures["runs in the backlog"] = len(observed.starts)
        if hosts.workers:
            self._figures["dropped connections"] = observed.reconnections - hosts.plan.size
        self._figures["faults"] += count_faults(hosts, due, observed, has_other_runs=True)


def _job(name: str, node: str, schedule: str, witness: Path) -> Job:
    return {
        "name": name,
        "schedule": schedule,
        "script": SCRIPT % witness,
        "target": {"nodes": [node]},
        "overlap": "allow",
        "retention": {"runs": 100_000},
    }


def _poll(is_done: Callable[[], object]) -> None:
    give_up_at = time.monotonic() + 60
    while not is_done():
        assert time.monotonic() < give_up_at, "a scheduled run did not start or end"
        time.sleep(0.002)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    add = parser.add_argument
    add("--only", nargs="+", choices=SCENARIOS, default=SCENARIOS)
    add("--minutes", type=int, help="of the outage; default: three days, or an hour for a fleet")
    add("--workers", type=int, default=200, help="the size of a fleet")
    add("--source", type=Path, default=ROOT, help="the checkout to measure")
    add("--profile", type=Path, help="write CPU profiles to this directory; needs py-spy on PATH")
    add("--port", type=int, default=21010, help="the first of six ports")
    return parser.parse_args()


def main() -> int:
    options = _options()
    scratch = Path(tempfile.mkdtemp(prefix="croncord-backlog-"))
    progress(f"{machine()}; logs in {scratch}")
    version, faults = Version("checkout", options.source.resolve()), 0.0
    compile_sources(version.source)
    for name in options.only:
        size = options.workers if name.startswith("fleet") else 0
        hosts = new_hosts(scratch / name, Plan(version, version, size, options.port))
        figures = Scenario(hosts, name, options).measure()
        faults += figures["faults"]
        for what, value in figures.items():
            print(f"{name:<12} {what:<45} {number_text(value):>9}", flush=True)
    if not faults:
        shutil.rmtree(scratch)
    return int(faults > 0)


if __name__ == "__main__":
    sys.exit(main())
