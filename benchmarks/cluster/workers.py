"""Three members and many workers: what a worker costs, how late a job on every node is, what failures do.

    python benchmarks/cluster/workers.py [--workers 200] [--ticks 5] [--cut-off 60]

Each worker is a process and calls from an address of its own. A job runs on every node every ten seconds.
First nothing fails. Then the leader is killed and comes back, another member likewise, and a third of the
workers are cut off for so many seconds: their connections go through a relay that is stopped. Each script notes
when it began, and at the end these notes are held against the rows: one row for each node and instant, a
note for each row that says it ran, and none twice.
"""

import argparse
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple, Self

from at_once import bare
from harness import (
    WITNESS,
    Client,
    Fleet,
    FleetNode,
    Start,
    cpu_percent,
    echo,
    footprint,
    free_ports,
    machine,
    starts,
    wait_for,
)

RELAY = Path(__file__).with_name("relay.py")
LOOPBACK = "127.0.0.1"
BEHIND = "127.0.0.9"
"""Where a third of the workers find the members."""
AT_ONCE = 6
"""So many workers join at a time."""
TOKEN_USES = 100
PERIOD_SECONDS = 10
SETTLE_SECONDS = 5.0
IDLE_SECONDS = 15.0
AWAY_SECONDS = 20.0


class Traffic(NamedTuple):
    """What has gone through the relay."""

    there: int
    back: int

    def told_since(self, before: Self, seconds: float, workers: int) -> str:
        """Return what each of so many workers has sent and got a second."""
        there, back = ((self[way] - before[way]) / seconds / workers for way in range(2))
        return f"{there:.0f} bytes a second to members and {back:.0f} back"


class WorkedFleet(Fleet):  # type: ignore[misc]  # the tests are not typed
    """Three members, and workers of which each third one is behind a relay."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, 3)
        self.workers: list[FleetNode] = []
        self._counts = directory / "relay"

    def __enter__(self) -> Self:
        super().__enter__()
        ports = [node.url.rpartition(":")[2] for node in self.nodes]
        command = [sys.executable, str(RELAY), BEHIND, str(self._counts), *ports]
        self.relay = subprocess.Popen(command)
        wait_for(lambda: self.nodes[0].get("/api/v1/cluster")["level"]["agreed"] >= 2, 20, "level")
        return self

    def __exit__(self, *error: object) -> None:
        self.relay.kill()
        self.relay.wait()
        self.nodes += self.workers
        super().__exit__(*error)

    def hire(self, count: int) -> None:
        """Have so many workers join."""
        while len(self.workers) < count:
            if len(self.workers) % TOKEN_USES == 0:
                wanted = {"role": "worker", "uses": TOKEN_USES}
                made = self.nodes[0].post("/api/v1/cluster/join-token", wanted, expect=(201,))
                (self.directory / "join-token").write_text(made["token"])
            known = len(self.workers) // TOKEN_USES * TOKEN_USES + TOKEN_USES
            few = range(len(self.workers), min(count, known, len(self.workers) + AT_ONCE))
            for number in few:
                self.workers.append(self._worker(number))
                self.workers[-1].start()
            wait_for(lambda: not self.missing(), 120, "workers to join")

    def _worker(self, number: int) -> FleetNode:
        joins = [word for node in self.nodes for word in ("--join", node.url)]
        token = ["--join-token-file", str(self.directory / "join-token"), "--role", "worker"]
        worker = FleetNode(self, f"w{number:03}", *free_ports(2), [*joins, *token])
        own = f"127.1.{number // 250}.{number % 250 + 1}"
        worker.PROGRAM = (str(RELAY), "--worker", own, LOOPBACK if number % 3 else BEHIND)
        return worker

    @property
    def relayed(self) -> int:
        """How many workers are behind the relay."""
        return -(-len(self.workers) // 3)

    def missing(self, since: float = 0.0) -> list[str]:
        """Return living members and workers that are not up or were not heard since then."""
        views = self.leader().get("/api/v1/nodes")["items"]
        up = {
            view["name"]
            for view in views
            if view["state"] == "up" and _epoch(view["last_seen"]) > since
        }
        return [node.name for node in (*self.alive(), *self.workers) if node.name not in up]

    def seconds_until_whole(self) -> float:
        """Wait until all that live are heard again."""
        begun = time.time()
        wait_for(lambda: not self.missing(begun), 180, "all to be back")
        return time.time() - begun

    def traffic(self) -> Traffic:
        """Return what has gone through the relay, a second ago at most."""
        return Traffic(*map(int, self._counts.read_text().split()))


def _epoch(instant: str | None) -> float:
    return datetime.fromisoformat(instant).timestamp() if instant else 0.0


class Taken(NamedTuple):
    """What the daemons of one kind take: the mean of them."""

    cpu_percent: float
    own_mib: float

    def at_ten_times(self, alone: "Taken") -> "Taken":
        """Return what it would be with ten times as many workers, if each costs the same."""
        return Taken(*(now + 9 * (now - then) for now, then in zip(self, alone, strict=True)))


def look(nodes: WorkedFleet) -> dict[str, Taken]:
    """Return what leader, other members and workers take for a while."""
    leader = nodes.leader()
    kinds = {"leader": [leader], "another member": nodes.followers(), "a worker": nodes.workers}
    every = [node for kind in kinds.values() for node in kind]
    percent = dict(zip(every, cpu_percent(every, IDLE_SECONDS), strict=True))
    return {
        name: Taken(
            statistics.fmean(percent[node] for node in kind),
            statistics.fmean(footprint(node.process.pid).own_mib for node in kind),
        )
        for name, kind in kinds.items()
        if kind
    }


def tell_taken(nodes: WorkedFleet, alone: dict[str, Taken]) -> dict[str, Taken]:
    """Print what all take while nothing is due, and what members would with ten times as many."""
    before = nodes.traffic()
    taken = look(nodes)
    after = nodes.traffic()
    count = len(nodes.workers)
    echo(f"{'nothing is due':<16}{'no workers':>20}{count:>12} workers{10 * count:>10}, on paper")
    for name, then in alone.items():
        columns = (then, taken[name], taken[name].at_ten_times(then))
        told = (f"{each.cpu_percent:.1f} %, {each.own_mib:.0f} MiB" for each in columns)
        echo(f"{name:<16}" + "".join(f"{each:>20}" for each in told))
    passed = after.told_since(before, IDLE_SECONDS, nodes.relayed)
    worker = taken["a worker"]
    echo(f"a worker: {worker.cpu_percent:.2f} % of a core, {worker.own_mib:.1f} MiB, {passed}")
    return taken


class Ticks:
    """The instants of the job, as its scripts noted them."""

    def __init__(self, nodes: WorkedFleet) -> None:
        self._nodes = nodes
        self._witness = nodes.directory / "witness"
        self._from = 0.0
        job = {
            "name": "everywhere",
            "schedule": f"*/{PERIOD_SECONDS} * * * * *",
            "script": f"N=$CRONCORD_RUN_ID; {WITNESS % self._witness}",
            "target": {"every_node": True},
            "retention": {"runs": 100_000},
        }
        nodes.leader().post("/api/v1/jobs", job)

    def pass_by(self, count: int) -> None:
        """Let so many instants come and their scripts begin."""
        now = time.time()
        time.sleep((count + 0.7) * PERIOD_SECONDS - now % PERIOD_SECONDS)

    def cost(self, count: int, idle: dict[str, Taken]) -> None:
        """Let so many instants come; print what they took of the members' processors."""
        kinds = {"leader": [self._nodes.leader()], "another member": self._nodes.followers()}
        self.pass_by(1)
        begun, before = time.monotonic(), {kind: _spent(of) for kind, of in kinds.items()}
        traffic = self._nodes.traffic()
        self.pass_by(count)
        seconds = time.monotonic() - begun
        for kind, of in kinds.items():
            own = _spent(of) - before[kind] - seconds * idle[kind].cpu_percent / 100
            runs = count * (len(self._nodes.nodes) + len(self._nodes.workers))
            echo(f"{kind}: {1000 * own / runs:.2f} ms of its processor for each run")
        passed = self._nodes.traffic().told_since(traffic, seconds, self._nodes.relayed)
        echo(f"a worker with a run every {PERIOD_SECONDS} s: {passed}")

    def tell(self, what: str) -> None:
        """Print of the instants since this was asked last when the last script of each began."""
        by_instant: dict[float, list[Start]] = {}
        for start in starts(self._witness):
            if start.nominal > self._from:
                by_instant.setdefault(start.nominal, []).append(start)
        self._from = max(by_instant)
        lasts = sorted(max(start.late_ms for start in each) for each in by_instant.values())
        everybody = len(self._nodes.nodes) + len(self._nodes.workers)
        whole = sum(len(each) == everybody for each in by_instant.values())
        echo(
            f"{what}: {len(by_instant)} instants, at {whole} all {everybody} nodes began; the last "
            f"one after {statistics.median(lasts):.0f} ms at the median, {lasts[-1]:.0f} at the longest"
        )

    def tell_claims(self) -> None:
        """Print when the last run of each instant was claimed: from then on only its node matters."""
        claims: dict[str, list[float]] = {}
        for row in self._rows(self._nodes.leader()):
            nominal, claimed = _epoch(row["nominal_time"]), _epoch(row["claimed_at"])
            claims.setdefault(row["nominal_time"], []).append(1000 * (claimed - nominal))
        lasts = [max(each) for each in claims.values()]
        echo(
            f"the last run of an instant was claimed {statistics.median(lasts):.0f} ms after it at the "
            f"median, {max(lasts):.0f} at the longest (below 0: before it)"
        )

    def account(self) -> int:
        """Hold rows against notes, print what is wrong; returns how much that is."""
        leader = self._nodes.leader()
        leader.post("/api/v1/jobs/everywhere/pause")
        wait_for(lambda: not self._open(leader), 120, "all runs to end")
        rows = self._rows(leader)
        noted = Counter(start.mark for start in starts(self._witness))
        wrong = [row for row in rows if noted[row["id"]] != (row["state"] == "succeeded")]
        twice = sum(count > 1 for count in noted.values())
        instants = Counter((row["nominal_time"], row["target"]) for row in rows)
        doubled = sum(count > 1 for count in instants.values())
        without = len(noted.keys() - {row["id"] for row in rows})
        ends = Counter(f"{row['state']} {row['reason'] or ''}".strip() for row in rows)
        told = ", ".join(f"{count} {end}" for end, count in ends.most_common())
        times = {_epoch(row["nominal_time"]) for row in rows}
        left_out = round((max(times) - min(times)) / PERIOD_SECONDS) + 1 - len(times)
        echo(f"{len(rows)} rows of {len(times)} instants: {told}")
        echo(
            f"rows that are not true: {len(wrong)}; begun twice: {twice}; two rows for one node and "
            f"instant: {doubled}; scripts without a row: {without}; instants without rows: {left_out}"
        )
        for row in wrong[:5]:
            echo(
                f"  {noted[row['id']]} notes of {row['id']}: {row['state']} {row['reason']} {row['node']}"
            )
        return len(wrong) + twice + doubled + without + left_out

    def _open(self, node: FleetNode) -> list[Any]:
        states = ("pending", "running")
        path = "/api/v1/runs?job=everywhere&limit=1000&state="
        rows = (row for state in states for row in node.get(path + state)["items"])
        return [row for row in rows if row["reason"] != "paused"]

    def _rows(self, node: FleetNode) -> list[dict[str, Any]]:
        rows, cursor, client = [], "", Client(node)
        while True:
            path = f"/api/v1/runs?job=everywhere&skipped=none&limit=1000&cursor={cursor}"
            page = client.call("GET", path)
            rows += page["items"]
            cursor = page["next_cursor"]
            if not cursor:
                return rows


def _spent(nodes: list[FleetNode]) -> float:
    return statistics.fmean(footprint(node.process.pid).cpu_seconds for node in nodes)


def lose(nodes: WorkedFleet, member: FleetNode, what: str) -> None:
    """Kill a member and have it back later; print how long the others and all took to be whole."""
    member.kill()
    others = nodes.seconds_until_whole()
    time.sleep(max(0.0, AWAY_SECONDS - others))
    member.start()
    whole = nodes.seconds_until_whole()
    echo(f"{what}: all others heard after {others:.1f} s, it {whole:.1f} s after its start")


def cut_off(nodes: WorkedFleet, seconds: float) -> None:
    """Stop the relay for a while; print how long those behind it took to be back."""
    nodes.relay.send_signal(signal.SIGSTOP)
    time.sleep(seconds)
    gone = len(nodes.missing())
    nodes.relay.send_signal(signal.SIGCONT)
    whole = nodes.seconds_until_whole()
    echo(f"cut off for {seconds:.0f} s: {gone} nodes are down; all back after {whole:.1f} s")


def main() -> int:
    """Play it all; returns 1 when a row was not true."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--workers", type=int, default=200)
    parser.add_argument("--ticks", type=int, default=5)
    parser.add_argument("--cut-off", type=float, default=60.0)
    wanted = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="croncord-bench-") as place:
        Path(place).chmod(0o755)
        echo(f"workers ({machine()})")
        with WorkedFleet(Path(place)) as nodes:
            alone = look(nodes)
            begun = time.monotonic()
            nodes.hire(wanted.workers)
            echo(f"{wanted.workers} workers joined within {time.monotonic() - begun:.0f} s")
            time.sleep(SETTLE_SECONDS)
            idle = tell_taken(nodes, alone)
            ticks = Ticks(nodes)
            ticks.cost(wanted.ticks, idle)
            ticks.tell("nothing fails")
            ticks.tell_claims()
            spawned = bare(nodes.directory, len(nodes.nodes) + len(nodes.workers))
            last = max(start.late_ms for start in spawned)
            echo(f"as many such scripts spawned bare at once: the last one after {last:.0f} ms")
            lose(nodes, nodes.leader(), "leader killed")
            lose(nodes, nodes.followers()[0], "another member killed")
            cut_off(nodes, wanted.cut_off)
            ticks.pass_by(1)
            ticks.tell("all that failed")
            ticks.pass_by(1)
            ticks.tell("afterwards")
            return int(ticks.account() > 0)


if __name__ == "__main__":
    sys.exit(main())
