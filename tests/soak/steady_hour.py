"""An hour of real nodes that only do their work: does anything grow that should not?

    python -m tests.soak.steady_hour [--minutes 60] [--per-second 2]

Three `croncord serve` processes on loopback run short jobs that print a little, of which the last
hundred runs are kept, while pages and API are asked a few times a second through each node. Once a
minute every daemon's memory, descriptors and threads are noted, and what its data directory takes.
Caches and histories fill in the first half hour. In the end everything has to have levelled off: exit
status 1 when the last sixth of the time holds more than a twentieth above the one before it.

The Raft journal is left out, because this load causes only one snapshot per hour. `raft_soak` checks its size.
"""

# ruff: noqa: T201 - a tool talks to people on standard output

import argparse
import itertools
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from tests.support.nodes.fleet import Fleet, FleetNode

KEPT_RUNS = 100
PATHS = ("/", "/jobs", "/runs", "/api/v1/jobs", "/api/v1/runs", "/api/v1/cluster", "/metrics")
GROWTH = 1.05


class Sample(NamedTuple):
    """What one node holds at one moment."""

    memory_kib: int
    descriptors: int
    threads: int
    disk_kib: int


def sample(node: FleetNode) -> Sample:
    """Look at a node from outside."""
    process = Path(f"/proc/{node.process.pid}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    return Sample(
        memory_kib=int(status["RssAnon"].split()[0]),
        descriptors=len(list((process / "fd").iterdir())),
        threads=int(status["Threads"]),
        disk_kib=disk_kib(node.data_dir) - disk_kib(node.data_dir / "raft"),
    )


def disk_kib(directory: Path) -> int:
    """Return what the files take on disk; some vanish while they are looked at."""
    total = 0
    for path in directory.rglob("*"):
        try:
            total += path.stat().st_blocks // 2
        except FileNotFoundError:
            continue
    return total


def create_jobs(node: FleetNode, per_second: int) -> None:
    """Create jobs so that as many runs as asked begin in each second."""
    for second, number in itertools.product(range(10), range(per_second)):
        job = {
            "name": f"steady-{second}-{number}",
            "schedule": f"{second}/10 * * * * *",
            "script": "seq 100\n",
            "retention": {"runs": KEPT_RUNS},
        }
        node.post("/api/v1/jobs", job)


def visit(nodes: list[FleetNode], until: float) -> None:
    """Ask for pages and API through each node in turn until that time."""
    for node, path in itertools.cycle(itertools.product(nodes, PATHS)):
        if time.monotonic() >= until:
            return
        node.call("GET", path, timeout_seconds=60)
        time.sleep(0.2)


def growth(samples: list[Sample]) -> dict[str, float]:
    """Return how much more of each the last sixth of the time held than the one before."""
    sixth = len(samples) // 6
    before, last = samples[-2 * sixth : -sixth], samples[-sixth:]
    return {
        name: statistics.median(getattr(one, name) for one in last)
        / statistics.median(getattr(one, name) for one in before)
        for name in Sample._fields
    }


def main() -> int:
    """Let the time pass; returns 1 when something grows."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--minutes", type=int, default=60, help="at least 6")
    parser.add_argument("--per-second", type=int, default=2)
    wanted = parser.parse_args()
    samples: dict[str, list[Sample]] = {}
    with (
        tempfile.TemporaryDirectory(prefix="croncord-steady-") as place,
        Fleet(Path(place)) as fleet,
    ):
        create_jobs(fleet.nodes[0], wanted.per_second)
        begun = time.monotonic()
        for minute in range(1, wanted.minutes + 1):
            visit(fleet.nodes, begun + 60 * minute)
            for node in fleet.nodes:
                samples.setdefault(node.name, []).append(sample(node))
            told = "  ".join(
                f"{name} {its[-1].memory_kib / 1024:6.1f} MiB {its[-1].descriptors:3} fd"
                f" {its[-1].threads:2} threads {its[-1].disk_kib / 1024:7.1f} MiB on disk"
                for name, its in samples.items()
            )
            print(f"{minute:>3} min  {told}", flush=True)
    grown = {name: growth(its) for name, its in samples.items()}
    for name, ratios in grown.items():
        print(name, "last sixth / the one before:", {k: round(v, 2) for k, v in ratios.items()})
    return int(any(ratio > GROWTH for ratios in grown.values() for ratio in ratios.values()))


if __name__ == "__main__":
    sys.exit(main())
