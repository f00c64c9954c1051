"""CronCord beside others that do the same work: a bare spawn, the system's cron, and Dkron.

    python benchmarks/cluster/comparison.py [--dkron PROGRAM] [--rounds 3] [--bursts 300 1000]

Prints a Markdown table. Dkron takes part when its program is given or on PATH; cron where
this user may start it (needs root; `apt-get install cron`). A cluster has three nodes on this machine and
runs alone, but for *Run now*: there all take turns, because a machine's speed drifts by more than they differ.
Every script notes its start as its first act. A burst is a ratio to the bare spawn of as many
scripts just before it. Run it on a machine without other work: at a real-time priority Dkron finds no leader.
"""

import argparse
import contextlib
import math
import random
import shutil
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Protocol

import at_once
import psutil
from dkron import Dkron
from failover import (
    DOWN_SECONDS,
    FAULTS,
    OUTCOMES,
    SETTLE_SECONDS,
    Round,
    count_runs,
    fail_leader,
    take_down,
)
from harness import (
    Client,
    Fleet,
    Start,
    echo,
    fleet,
    machine,
    one_tick_a_second,
    share,
    spawn,
    starts,
)
from lateness import spawn_each_second

from tests.support.system.system_cron import can_run

PAUSE_SECONDS = 0.2
CALM_PERCENT = 20
CALM_SECONDS_MAX = 60
CYCLE = 10
"""Jobs that are due every ten seconds, one of them each second."""

# The labels of the printed table.
BARE_SPAWN = "Bare spawn"
START_DELAY = "Median start delay of a job that runs every second"
MANUAL_RUN = "time from a manual run request at the leader to the script start"
TIMES = "\N{MULTIPLICATION SIGN}"

ByHand = Callable[[Path], Callable[[], object]]
"""Takes a script, and returns what starts it once."""


class Cluster(Protocol):
    """What a cluster is asked for."""

    def burst(self, place: Path, count: int) -> Sequence[Start]:
        """Have so many new jobs start at one instant."""

    def tick(self, place: Path) -> None:
        """Have a job due each second from now on."""

    def late(self, place: Path, since: float) -> list[float]:
        """Return by how many milliseconds the ticks since then were late."""

    def fail(self, place: Path, fault: str) -> Round:
        """Let the leader fail and return, and report on the runs that were due meanwhile."""


class CronCord:
    """Nodes of this working copy."""

    def __init__(self, nodes: Fleet) -> None:
        self._nodes = nodes

    def burst(self, place: Path, count: int) -> Sequence[Start]:
        return at_once.croncord(self._nodes, place, count)

    def schedule_burst(self, place: Path, count: int) -> tuple[Path, int]:
        return at_once.schedule(self._nodes.leader(), place, count)

    def by_hand(self, script: Path) -> Callable[[], object]:
        leader = self._nodes.leader()
        job = {"name": "now", "schedule": "@manual", "overlap": "allow"}
        leader.post("/api/v1/jobs", job | {"script": script.read_text()})
        return partial(Client(leader).raw, "POST", "/api/v1/jobs/now/run")

    def tick(self, place: Path) -> None:
        one_tick_a_second(self._nodes.leader(), place / "ticks.witness")

    def late(self, place: Path, since: float) -> list[float]:
        return [start.late_ms for start in starts(place / "ticks.witness") if start.nominal > since]

    def fail(self, place: Path, fault: str) -> Round:
        return fail_leader(self._nodes, place / "ticks.witness", fault, DOWN_SECONDS)


class OtherCluster:
    """Dkron servers."""

    def __init__(self, cluster: Dkron) -> None:
        self._cluster = cluster

    def burst(self, place: Path, count: int) -> Sequence[Start]:
        witness, _ = self.schedule_burst(place, count)
        return at_once.all_starts(witness, count)

    def schedule_burst(self, place: Path, count: int) -> tuple[Path, int]:
        script, witness = at_once.witnessed(place, "dkron")
        at, leader = int(time.time() + 10 + count / 50), self._cluster.leader()
        schedule = f"@at {datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"
        for number in range(count):
            leader.put_job(f"{place.name}-{number:05}", schedule, script, at)
        assert time.time() < at - at_once.AHEAD_SECONDS, "Dkron did not create the jobs in time"
        return witness, at

    def by_hand(self, script: Path) -> Callable[[], object]:
        leader = self._cluster.leader()
        leader.put_job("now", f"@at {datetime.now(UTC).year + 2}-01-01T00:00:00Z", script, 0)
        return partial(Client(leader).raw, "POST", "/v1/jobs/now/run")

    def tick(self, place: Path) -> None:
        script, _ = at_once.witnessed(place, "ticks")
        for second in range(CYCLE):
            schedule = f"{second}/{CYCLE} * * * * *"
            self._cluster.leader().put_job(f"tick-{second}", schedule, script, second)

    def _ticks(self, place: Path) -> list[Start]:
        """Return the starts, each for its job's latest scheduled time: a script is not told which."""
        found = starts(place / "ticks.witness")
        return [it._replace(nominal=round(it.at - (it.at - it.nominal) % CYCLE)) for it in found]

    def late(self, place: Path, since: float) -> list[float]:
        return [start.late_ms for start in self._ticks(place) if start.nominal > since]

    def fail(self, place: Path, fault: str) -> Round:
        leader = self._cluster.leader()
        outage = take_down(leader, leader.pid, fault, DOWN_SECONDS)
        self._cluster.leader()
        time.sleep(SETTLE_SECONDS)
        found = [it for it in self._ticks(place) if it.nominal in outage.due]
        return Round(outage, found, by_new_leader=found)  # Dkron assigns no run in advance


class Table:
    """What was measured, by row and contestant."""

    def __init__(self, place: Path, wanted: argparse.Namespace) -> None:
        self._place, self._wanted = place, wanted
        self._rows: dict[str, dict[str, str]] = {}
        self._who: list[str] = []
        self._bares: dict[int, list[float]] = {}
        self._lots = 0

    def put(self, row: str, who: str, text: str) -> None:
        """Note a cell, and say it: the whole takes a while."""
        if who not in self._who:
            self._who.append(who)
        self._rows.setdefault(row, {})[who] = text
        echo(f"{who}: {row}: {text}")

    def _fresh(self) -> Path:
        """Return a new directory: its name is in those of the jobs."""
        self._lots += 1
        place = self._place / f"lot{self._lots}"
        place.mkdir()
        return place

    def by_hand(self, contestants: Mapping[str, ByHand]) -> None:
        """Measure *Run now*, in turns and each time in another order."""
        files = {who: at_once.witnessed(self._fresh(), "now") for who in contestants}
        calls = {who: contestants[who](script) for who, (script, _) in files.items()}
        called: dict[str, list[float]] = {who: [] for who in calls}
        for _ in range(self._wanted.calls):
            for who in random.sample(list(calls), len(calls)):
                time.sleep(PAUSE_SECONDS)
                called[who].append(time.time())
                calls[who]()
        for who, (_, witness) in files.items():
            began = at_once.all_starts(witness, self._wanted.calls)
            took = [1000 * (it.at - then) for it, then in zip(began, called[who], strict=True)]
            self.put(f"Median {MANUAL_RUN}", who, _median(took))
            self.put(f"90th percentile {MANUAL_RUN}", who, f"{share(took, 0.9):.1f} ms")

    def bursts(self, who: str, burst: Callable[[Path, int], Sequence[Start]]) -> None:
        """Measure each burst beside a bare one."""
        for count in self._wanted.bursts:
            ratios, bares = [], self._bares.setdefault(count, [])
            for _ in range(self._wanted.rounds):
                place = self._fresh()
                if not becomes_calm():
                    echo("the host is not idle, so the next ratio will be too low")
                bares.append(_last(at_once.bare(place, count)))
                ratios.append(_last(burst(place, count)) / bares[-1])
            row = f"Time to start {count:,} jobs that are due at once, relative to a bare spawn"
            self.put(row, BARE_SPAWN, f"1{TIMES} ({_span(bares)} s)")
            self.put(row, who, f"{_span(ratios)}{TIMES}")

    def cluster(self, who: str, cluster: Cluster) -> None:
        """Measure what it does by its schedule."""
        wanted, place = self._wanted, self._fresh()
        self.bursts(who, cluster.burst)
        cluster.tick(place)
        time.sleep(5)
        settled = time.time()
        time.sleep(wanted.seconds)
        self.put(START_DELAY, who, _median(cluster.late(place, settled)))
        for fault, name in FAULTS.items():
            self._failover(who, name, [cluster.fail(place, fault) for _ in range(wanted.kills)])

    def _failover(self, who: str, fault: str, rounds: Sequence[Round]) -> None:
        times = {
            "the first run that the new leader schedules": [it.failover_seconds for it in rounds],
            "the next script start": [it.next_start_seconds for it in rounds],
        }
        for what, seconds in times.items():
            self.put(f"Time from {fault} of the leader to {what}", who, f"{_span(seconds)} s")
        counts = count_runs(rounds)
        for outcome in OUTCOMES:
            row = f"Runs due within {DOWN_SECONDS} s of {fault} that {outcome}"
            self.put(row, who, f"{counts[outcome]} of {counts.total()}")

    def bare(self) -> None:
        """Measure how late a tick is at least."""
        place, stop = self._fresh(), threading.Event()
        script, witness = at_once.witnessed(place, "ticks")
        spawning = threading.Thread(target=spawn_each_second, args=(script, stop))
        spawning.start()
        time.sleep(self._wanted.seconds)
        stop.set()
        spawning.join()
        late = [start.late_ms for start in starts(witness)]
        self.put(START_DELAY, BARE_SPAWN, _median(late))

    def text(self) -> str:
        """Return it in Markdown."""
        lines = [["Measurement", *self._who], ["---"] * (len(self._who) + 1)]
        lines += [
            [row, *(cells.get(who, "") for who in self._who)] for row, cells in self._rows.items()
        ]
        return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def becomes_calm() -> bool:
    """Let the results of the last burst be written: a bare spawn beside that would flatter the next."""
    return any(psutil.cpu_percent(1) < CALM_PERCENT for _ in range(CALM_SECONDS_MAX))


def _last(found: Sequence[Start]) -> float:
    return max(start.late_ms for start in found) / 1000


def _span(values: Sequence[float]) -> str:
    ends = min(values), max(values)
    low, high = (f"{it:.1f}" if it < math.inf else f"over {DOWN_SECONDS}" for it in ends)
    return low if low == high else f"{low} to {high}"


def _median(milliseconds: Sequence[float]) -> str:
    return f"{statistics.median(milliseconds):.1f} ms"


@contextlib.contextmanager
def _directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="croncord-bench-") as place:
        Path(place).chmod(0o755)
        yield Path(place)


@contextlib.contextmanager
def _dkron(program: Path) -> Iterator[OtherCluster]:
    with _directory() as place, Dkron(Path(program).resolve(), place) as cluster:
        yield OtherCluster(cluster)


def main() -> None:
    """Measure one after another, and print the table."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--dkron", type=Path, default=shutil.which("dkron"), metavar="PROGRAM")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--bursts", type=int, nargs="+", default=[300, 1000])
    parser.add_argument("--calls", type=int, default=400)
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--kills", type=int, default=5, help="leader failures of each kind")
    wanted = parser.parse_args()
    with _directory() as place:
        table = Table(place, wanted)
        with contextlib.ExitStack() as stack:
            contestants: dict[str, ByHand] = {
                "CronCord": CronCord(stack.enter_context(fleet())).by_hand
            }
            if wanted.dkron:
                contestants["Dkron"] = stack.enter_context(_dkron(wanted.dkron)).by_hand
            table.by_hand(contestants | {BARE_SPAWN: lambda script: partial(spawn, script, "0")})
        with fleet() as nodes:
            table.cluster("CronCord", CronCord(nodes))
        if wanted.dkron:
            with _dkron(wanted.dkron) as cluster:
                table.cluster("Dkron", cluster)
        if can_run():
            table.bursts("System cron", at_once.cron)
        table.bare()
    echo(f"\n{machine()}, {wanted.rounds} rounds\n")
    echo(table.text())


if __name__ == "__main__":
    main()
