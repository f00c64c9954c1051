"""How late scripts start, by their own clocks. These rows need a host without other work."""

import statistics
import tempfile
from collections.abc import Iterator
from pathlib import Path

import at_once
from comparing import Row, Setup, UnavailableError
from comparison import becomes_calm
from fault_rows import distant_fleet, every_second
from harness import fleet

DISTANT_RUNS = 30
BURST_JOBS = 1000
BURST_ROUNDS = 3


def distant_nodes(_setup: Setup) -> Iterator[Row]:
    """Run a job every second on three nodes that are 100 ms apart, with 1% packet loss."""
    with (
        tempfile.TemporaryDirectory(prefix="croncord-bench-") as place,
        distant_fleet(Path(place)) as nodes,
    ):
        late, reasons = every_second(nodes, DISTANT_RUNS)
    median, note = statistics.median(late) / 1000, f"latest start: {max(late) / 1000:.2f} s"
    yield Row(
        "Median start delay with nodes 100 ms apart (wall time)", median, None, "s", 0.35, note
    )
    note = f"reasons: {dict(reasons)}" if reasons else ""
    skipped = DISTANT_RUNS - len(late)
    yield Row(f"Of those {DISTANT_RUNS} runs, not started", skipped, None, "runs", 0, note)


def burst(_setup: Setup) -> Iterator[Row]:
    """Start scripts that are due at once on three nodes, in turn with a bare spawn of as many."""
    pairs = []
    with fleet() as nodes:
        for number in range(BURST_ROUNDS):
            place = nodes.directory / f"burst{number}"
            place.mkdir()
            if not becomes_calm():
                raise UnavailableError("the host is busy, which would slow down the control")
            bare = at_once.bare(place, BURST_JOBS)
            ours = at_once.croncord(nodes, place, BURST_JOBS)
            pairs.append([max(start.late_ms for start in it) / 1000 for it in (ours, bare)])
    pairs.sort(key=lambda pair: pair[0] / pair[1])
    note = "the median of these ratios: " + ", ".join(f"{a / b:.2f}" for a, b in pairs)
    last, control = pairs[len(pairs) // 2]
    what = f"Last start of {BURST_JOBS:,} jobs due at once, to a bare spawn (wall time)"
    yield Row(what, last, control, "s", 1.5, note)
