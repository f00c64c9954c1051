"""Scheduling after the leader fails: by `kill -9`, and silently, as in a power cut.

    python benchmarks/cluster/failover.py [ROUNDS] [--down SECONDS] [--only kill power-cut] [--strategy NAME]

Three real members have ten jobs, one of which is due each second. In each round,
the leader fails at a random moment, stays down, and is started again. All times are those that the
scripts wrote. The run records only say which leader scheduled a run, and why a run did not start.
`benchmarks/README.md` says what is simulated.

With the default strategy, the leader executes no runs. With `--strategy random`, it executes a third.
"""

import argparse
import contextlib
import math
import random
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple, Protocol

import psutil
from harness import Fleet, Start, echo, fleet, heading, machine, one_tick_a_second, starts, tell

FAULTS = {"kill": "kill -9", "power-cut": "a power cut"}
DOWN_SECONDS = 20
SETTLE_SECONDS = 5
"""The wait for late and doubled starts after the old leader has returned."""
LATE_SECONDS = 1

ON_TIME = f"started within {LATE_SECONDS} s"
LATE = "started later"
AFTER_RETURN = "started only after the old leader's return"
NEVER = "never started"
DOUBLED = "started more than once"
OUTCOMES = (ON_TIME, LATE, AFTER_RETURN, NEVER, DOUBLED)


class Node(Protocol):
    def start(self) -> None: ...

    def kill(self) -> None: ...


class Outage(NamedTuple):
    """The time for which a leader was down. One run was due in each second of it."""

    began: float
    ended: float

    @property
    def due(self) -> range:
        return range(int(self.began) + 1, int(self.ended) + 1)


class Round(NamedTuple):
    """What the scripts wrote about the runs of one outage."""

    outage: Outage
    starts: Sequence[Start]
    by_new_leader: Sequence[Start]

    @property
    def failover_seconds(self) -> float:
        return min((it.at for it in self.by_new_leader), default=math.inf) - self.outage.began

    @property
    def next_start_seconds(self) -> float:
        return min((it.at for it in self.starts), default=math.inf) - self.outage.began

    @property
    def longest_delay_seconds(self) -> float:
        return max((it.late_ms / 1000 for it in self.starts), default=math.inf)

    @property
    def never_started(self) -> set[int]:
        return set(self.outage.due) - {round(it.nominal) for it in self.starts}


def count_runs(rounds: Sequence[Round]) -> Counter[str]:
    """Count the runs that were due by what became of them."""
    counts = Counter[str]()
    for each in rounds:
        for due in each.outage.due:
            counts[_outcome([it for it in each.starts if it.nominal == due], each.outage)] += 1
    return counts


def _outcome(found: Sequence[Start], outage: Outage) -> str:
    if not found:
        return NEVER
    if len(found) > 1:
        return DOUBLED
    if found[0].late_ms <= 1000 * LATE_SECONDS:
        return ON_TIME
    return AFTER_RETURN if found[0].at > outage.ended else LATE


@contextlib.contextmanager
def frozen(pid: int) -> Iterator[None]:
    """Stop a process and its descendants, which keeps their connections open. Kill them afterwards."""
    root, stopped = psutil.Process(pid), set[psutil.Process]()
    running = [root]
    try:
        while running:  # a process can fork until it is stopped
            stopped.update(running)
            _each(running, psutil.Process.suspend)
            running = [it for it in root.children(recursive=True) if it not in stopped]
        yield
    finally:
        _each(list(stopped), psutil.Process.kill)


def _each(processes: Sequence[psutil.Process], action: Callable[[psutil.Process], None]) -> None:
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            action(process)


def take_down(node: Node, pid: int, fault: str, seconds: float) -> Outage:
    """Let a node fail at a random point of a second, and start it again after that many seconds."""
    time.sleep(random.uniform(1, 2))
    began = time.time()
    if fault == "power-cut":
        with frozen(pid):
            time.sleep(seconds)
        node.kill()
    else:
        node.kill()
        time.sleep(seconds)
    node.start()
    return Outage(began, began + seconds)


def fail_leader(nodes: Fleet, witness: Path, fault: str, seconds: float) -> Round:
    """Measure one round on a cluster that has the jobs of `one_tick_a_second`."""
    leader = nodes.leader()
    term = leader.get("/api/v1/cluster")["term"]
    outage = take_down(leader, leader.process.pid, fault, seconds)
    nodes.wait_ready()
    time.sleep(SETTLE_SECONDS)
    found = [it for it in starts(witness) if round(it.nominal) in outage.due]
    records = _records(nodes, outage)
    by_new_leader = [it for it in found if records[round(it.nominal)]["decided_term"] > term]
    result = Round(outage, found, by_new_leader)
    for due in sorted(result.never_started):
        when = f"{due - outage.began:.1f} s after {FAULTS[fault]} of {leader.name}"
        echo(f"never started: the run due {when}; {_describe(records.get(due))}")
    return result


def _records(nodes: Fleet, outage: Outage) -> dict[int, dict[str, Any]]:
    """Return the run records since the outage began, by scheduled time."""
    count = int(time.time() - outage.began) + 10
    rows = nodes.leader().get(f"/api/v1/runs?limit={count}")["items"]
    return {round(datetime.fromisoformat(it["nominal_time"]).timestamp()): it for it in rows}


def _describe(record: dict[str, Any] | None) -> str:
    if record is None:
        return "it has NO RECORD"
    return f"its record is {record['state']} ({record['reason']}), node {record['node']}"


def _report(fault: str, rounds: Sequence[Round], seconds: int) -> None:
    heading(f"{FAULTS[fault]}, leader down for {seconds} s", "s")
    tell("to the first run that the new leader scheduled", [it.failover_seconds for it in rounds])
    tell(
        "to the next start of a run that was due afterwards",
        [it.next_start_seconds for it in rounds],
    )
    tell("longest start delay in a round", [it.longest_delay_seconds for it in rounds])
    counts = count_runs(rounds)
    echo(f"Of {counts.total()} runs that were due meanwhile:")
    for outcome in OUTCOMES:
        echo(f"{counts[outcome]:>6} {outcome}")


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("rounds", nargs="?", type=int, default=10, help="for each fault")
    parser.add_argument("--down", type=int, default=DOWN_SECONDS, metavar="SECONDS")
    parser.add_argument("--only", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--strategy", default="least_loaded", help="the jobs' `target.strategy`")
    options = parser.parse_args()
    echo(f"{machine()}; strategy {options.strategy}")
    for fault in options.only:
        with fleet() as nodes:
            witness = nodes.directory / "witness"
            one_tick_a_second(nodes.leader(), witness, target={"strategy": options.strategy})
            time.sleep(5)
            rounds = [
                fail_leader(nodes, witness, fault, options.down) for _ in range(options.rounds)
            ]
        _report(fault, rounds, options.down)


if __name__ == "__main__":
    main()
