"""What a decision costs, from a small table of jobs to a large one, and from a young run history to an old one.

    python benchmarks/planner/decisions.py [--jobs 1000 10000 100000] [--rows 10 1000 100000] [--nodes 20 1000]

In one process, with the product's own planner, state and run history, without network and disk flushes
between nodes: 20 jobs are due each second, the others once a day. A round is what is computed for one
second: plan, apply the decisions, the claims and the results. Every node applies, only the leader
plans, so the two are told apart. Then rows are put into run histories of several sizes, 20 at a time and
durable each time, as that second leaves them. Last, one job runs on every node of clusters of several sizes.
"""

import argparse
import asyncio
import gc
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from croncord.domain.model import JobSpec, Target
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import RunState
from croncord.logs.history.run_history import RunHistoryStore
from croncord.scheduler.planner import plan
from croncord.scheduler.planner_input import PlannerInput, PlannerTimeouts
from croncord.state.apply import apply
from croncord.state.cluster.nodes import PutNode
from croncord.state.command import Command
from croncord.state.jobs import PutJob
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.results import FinishRuns, RunResult
from croncord.state.state import ClusterState

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "run_history"))

from rows import rows  # found by the line above

NOON = datetime(2026, 11, 24, 12, tzinfo=UTC)
NODES = ("n1", "n2", "n3")
DUE_EACH_SECOND = 20


class Spent(NamedTuple):
    """Milliseconds per decision of one round."""

    plan: float
    apply: float

    @property
    def total(self) -> float:
        """Both together."""
        return self.plan + self.apply


def state_of(jobs: int) -> ClusterState:
    """Return a state with so many jobs, of which twenty are due each second from noon on."""
    state = ClusterState()
    for name in NODES:
        node = Node(
            name=name, http=f"http://{name}", raft=f"{name}:1", joined_at=NOON, changed_at=NOON
        )
        apply(state, PutNode(at=NOON, node=node))
    for number in range(jobs):
        often = number < DUE_EACH_SECOND
        spec = JobSpec(
            name=f"backup of machine {number}",
            script=f"rsync -a /srv/data-{number}/ backup:/srv/data-{number}/\n",
            schedule=("* * * * * *" if often else "30 2 * * *",),
            tags=("backup", f"rack-{number % 40}"),
        )
        due = NOON + (timedelta(seconds=1) if often else timedelta(hours=14, minutes=30))
        job_id = f"{number:016x}"
        apply(state, PutJob(at=NOON, by="user:ada", job_id=job_id, spec=spec, next_due=due))
    return state


def state_of_nodes(nodes: int) -> ClusterState:
    """Return a state with three members, workers, and a job that is due on all of them each minute."""
    state = state_of(0)
    for name in (f"w{number}" for number in range(nodes - len(NODES))):
        state.nodes[name] = replace(state.nodes["n1"], name=name, role="worker")
    spec = JobSpec(
        name="all", script="true\n", schedule=("1 * * * * *",), target=Target(every_node=True)
    )
    apply(state, PutJob(at=NOON, job_id="all", spec=spec, next_due=NOON + timedelta(seconds=1)))
    return state


class Leader:
    """Decides for a state, second by second, and has all that was decided run and end."""

    def __init__(self, state: ClusterState) -> None:
        self.state = state
        self.now = NOON

    def round(self) -> Spent:
        """Let a second pass; returns what it cost per decision."""
        self.now += timedelta(seconds=1)
        facts = PlannerInput(
            now=self.now, term=1, leader="n1", silent_seconds=dict.fromkeys(self.state.nodes, 0.0)
        )
        begun = time.perf_counter()
        decided = plan(self.state, facts, PlannerTimeouts(horizon_seconds=0))
        planned = time.perf_counter()
        self._apply(decided.commands)
        decisions = len(self.state.open_runs)
        for name in self.state.nodes_with_runs():
            mine = self.state.runs_of_node(name)
            claims = tuple(Claim(run_id=run.id, attempt=1) for run in mine)
            results = tuple(
                RunResult(
                    run_id=run.id,
                    attempt=1,
                    state=RunState.SUCCEEDED,
                    started_at=self.now,
                    finished_at=self.now,
                    exit_code=0,
                )
                for run in mine
            )
            self._apply((ClaimRuns(at=self.now, node=name, claims=claims),))
            self._apply((FinishRuns(at=self.now, node=name, results=results),))
        applied = time.perf_counter()
        assert decisions >= DUE_EACH_SECOND
        assert not self.state.open_runs
        return Spent(1000 * (planned - begun) / decisions, 1000 * (applied - planned) / decisions)

    def _apply(self, commands: Sequence[Command]) -> None:
        for command in commands:
            outcome = apply(self.state, command)
            assert outcome.refusal is None


async def run_history_times(directory: Path, size: int, rounds: int) -> list[float]:
    """Return milliseconds per row, put twenty at a time into a run history of that size."""
    run_history = await RunHistoryStore.start(directory)
    coming = rows(size + rounds * DUE_EACH_SECOND)
    while batch := list(islice(coming, min(2000, size))):
        run_history.put(batch)
        await run_history.flush()
        size -= len(batch)
    times = []
    for _ in range(rounds):
        batch = list(islice(coming, DUE_EACH_SECOND))
        begun = time.perf_counter()
        run_history.put(batch)
        await run_history.flush()
        times.append(1000 * (time.perf_counter() - begun) / len(batch))
    await run_history.stop()
    return times


def tell(what: str, times: Sequence[float], first: float) -> None:
    """Print a line; the ratio is against the first size."""
    spread = sorted(times)
    middle, p90 = statistics.median(spread), spread[int(0.9 * len(spread))]
    print(f"{what:<40}{len(spread):>6}{middle:>9.3f}{p90:>9.3f}{middle / first:>8.2f}", flush=True)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--jobs", nargs="+", type=int, default=[1000, 10_000, 100_000])
    parser.add_argument("--rows", nargs="+", type=int, default=[10, 1000, 100_000])
    parser.add_argument("--nodes", nargs="+", type=int, default=[20, 1000])
    parser.add_argument("--rounds", type=int, default=200)
    wanted = parser.parse_args()
    print(f"{'milliseconds per decision':<40}{'rounds':>6}{'p50':>9}{'p90':>9}{'ratio':>8}")
    first: Spent | None = None
    for jobs in wanted.jobs:
        leader = Leader(state_of(jobs))
        gc.collect()
        for _ in range(20):
            leader.round()
        spent = [leader.round() for _ in range(wanted.rounds)]
        middle = Spent(*(statistics.median(part) for part in zip(*spent, strict=True)))
        first = first or middle
        tell(f"{jobs:,} jobs: plan, on the leader", [one.plan for one in spent], first.plan)
        tell(f"{jobs:,} jobs: apply, on each node", [one.apply for one in spent], first.apply)
    base = 0.0
    for size in wanted.rows:
        with tempfile.TemporaryDirectory() as place:
            times = asyncio.run(run_history_times(Path(place) / "ledger", size, wanted.rounds))
        base = base or statistics.median(times)
        tell(f"{size:,} rows: a further row, durable", times, base)
    base = 0.0
    for nodes in wanted.nodes:
        leader = Leader(state_of_nodes(nodes))
        times = []
        for _ in range(max(1, wanted.rounds * DUE_EACH_SECOND // nodes)):
            times.append(leader.round().total)
            leader.now += timedelta(seconds=59)
        base = base or statistics.median(times)
        tell(f"{nodes:,} nodes: plan and apply", times, base)


if __name__ == "__main__":
    main()
