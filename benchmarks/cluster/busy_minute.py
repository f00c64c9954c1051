"""Ten thousand runs that are due within one minute, and people who look at pages meanwhile.

    python benchmarks/cluster/busy_minute.py [--runs 10000]

Three real nodes. As many jobs as it takes are due each second of one minute. Told are: whether each
tick started, and once; how late scripts began, by their own first act; what memory the daemons took at
most; and how long a follower took for a page of jobs, asked for twice a second.
"""

import argparse
import threading
import time
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path

from harness import (
    WITNESS,
    Client,
    Fleet,
    each_at_once,
    echo,
    fleet,
    footprint,
    heading,
    machine,
    starts,
    tell,
)

AT_ONCE = 8
LOOK_SECONDS = 0.5
PATIENCE_SECONDS = 300


def plan(nodes: Fleet, witness: Path, count: int) -> float:
    """Create the jobs; returns the instant at which their minute begins."""
    minute = (int(time.time() + 20 + count / 100) // 60 + 1) * 60
    schedule = f"{datetime.fromtimestamp(minute, UTC):* %M %H %d %m} *"
    job: dict[str, object] = {"schedule": schedule, "timezone": "UTC", "overlap": "allow"}
    job |= {"script": WITNESS % witness, "retention": {"runs": 1000}}

    def create(client: Client, number: int) -> None:
        client.raw("POST", "/api/v1/jobs", job | {"name": f"busy-{number:04}"})

    each_at_once(nodes.leader(), AT_ONCE, range(count), create)
    return minute


class PageClient(threading.Thread):
    """Looks at the list of jobs, and at the memory of the daemons."""

    def __init__(self, nodes: Fleet) -> None:
        super().__init__()
        self._nodes, self._client = nodes, Client(nodes.followers()[0])
        self.milliseconds: list[float] = []
        self.most_mib = 0.0
        self.stop = threading.Event()

    def run(self) -> None:
        while not self.stop.wait(LOOK_SECONDS):
            begun = time.perf_counter()
            self._client.raw("GET", "/jobs")
            self.milliseconds.append(1000 * (time.perf_counter() - begun))
            self.most_mib = max(self.most_mib, memory_mib(self._nodes))


def memory_mib(nodes: Fleet) -> float:
    """Return what the daemon takes that takes most."""
    return max(footprint(node.process.pid).own_mib for node in nodes.nodes)


def main() -> None:
    """Let the minute pass, and print."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--runs", type=int, default=10_000)
    count = -(-parser.parse_args().runs // 60)
    with fleet() as nodes:
        witness = nodes.directory / "witness"
        minute = plan(nodes, witness, count)
        before = memory_mib(nodes)
        time.sleep(max(0.0, minute - time.time() - 1))
        page_client = PageClient(nodes)
        page_client.start()
        give_up_at = minute + PATIENCE_SECONDS
        while len(starts(witness)) < 60 * count and time.time() < give_up_at:
            time.sleep(1)
        page_client.stop.set()
        page_client.join()
        time.sleep(2)  # for one that starts twice
        begun = starts(witness)
        heading(f"{60 * count} runs due within a minute ({machine()})")
        tell("late", [start.late_ms for start in begun])
        tell("a page of jobs meanwhile", page_client.milliseconds)
        ticks = Counter((start.job, start.nominal) for start in begun)
        echo(f"not started: {60 * count - len(ticks)}; started twice: {len(begun) - len(ticks)}")
        echo(f"memory of a daemon: {before:.0f} MiB before, {page_client.most_mib:.0f} at most")


if __name__ == "__main__":
    main()
