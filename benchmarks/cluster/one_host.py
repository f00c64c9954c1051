"""Bursts of real scripts on one member with many jobs, which are first ordinary and then autonomous.

    python benchmarks/cluster/one_host.py [--jobs 2000] [--due 200] [--rounds 2]

The CPU time is the daemon's, from before the burst until its last result.
"""

import argparse
import time
from datetime import UTC, datetime

from at_once import WAIT_SECONDS, all_starts
from harness import WITNESS, daily_job, fleet, footprint, heading, machine, tell, wait_for

LEAD_SECONDS = 4


def measure(kind: str, options: argparse.Namespace) -> None:
    with fleet(1) as nodes:
        node = nodes.leader()
        own = {"target": {"nodes": [node.name]}, "autonomous": kind == "autonomous"}
        jobs = [daily_job(number) | own for number in range(options.jobs)]
        began = time.monotonic()
        node.post("/api/v1/jobs:apply", {"jobs": jobs})
        save_seconds = 3 * (time.monotonic() - began) * options.due / options.jobs
        for number in range(options.rounds):
            witness, due = (
                nodes.directory / f"witness-{number}",
                int(time.time() + save_seconds) + 2 * LEAD_SECONDS,
            )
            schedule = f"{datetime.fromtimestamp(due, UTC):%S %M %H} * * *"
            burst = {"script": WITNESS % witness, "schedule": schedule, "timezone": "UTC"}
            node.post("/api/v1/jobs:apply", {"jobs": [it | burst for it in jobs[: options.due]]})
            assert time.time() < due - 2, "the host was too busy to save the jobs in time"
            time.sleep(max(0, due - LEAD_SECONDS - time.time()))
            before = footprint(node.process.pid).cpu_seconds
            delays = [it.late_ms for it in all_starts(witness, options.due)]
            runs = node.data_dir / "runs"
            wait_for(
                lambda runs=runs: not [*runs.glob("*.1"), *runs.glob("ended/*.1")], WAIT_SECONDS
            )
            cpu_ms = 1000 * (footprint(node.process.pid).cpu_seconds - before) / options.due
            tell(kind, delays, f"{cpu_ms:.1f} ms of CPU time per run")


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--jobs", type=int, default=2000)
    parser.add_argument("--due", type=int, default=200)
    parser.add_argument("--rounds", type=int, default=2)
    options = parser.parse_args()
    heading(f"Start delay ({machine()})")
    for kind in ("ordinary", "autonomous"):
        measure(kind, options)


if __name__ == "__main__":
    main()
