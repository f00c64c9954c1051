"""Runs random workflows on a simulated cluster with faults, and checks the history.

python -m tests.simulation.workflow.scenario 7          one seed
python -m tests.simulation.workflow.scenario 0 200      200 seeds, starting at 0
"""

# ruff: noqa: T201 - a command-line tool

import argparse
import asyncio
import logging
import random
import sys
from collections import Counter
from collections.abc import Callable

from croncord.scheduler.planner_input import PlannerTimeouts
from tests.simulation.cluster.descriptions import EPOCH
from tests.simulation.cluster.faults import Faults
from tests.simulation.cluster.loop import simulate
from tests.simulation.cluster.machine import Witness
from tests.simulation.cluster.world import Habits
from tests.simulation.workflow.checker import Report, check
from tests.simulation.workflow.cluster import ServiceWorld
from tests.simulation.workflow.history import PARAMETER, Execution, History
from tests.simulation.workflow.jobs import PERIOD_SECONDS, random_jobs
from tests.simulation.workflow.workload import Users, parse_time

ACTIVE_SECONDS = 60.0
"""How long users send requests and faults happen."""
SCHEDULE_SECONDS = 110.0
"""How long the schedules run."""
_ACTION_SECONDS = 2.5
_DRAIN_SECONDS = 600.0
_OUTAGES_SECONDS = (0.5, 3.0, 8.0, 15.0)
_OUTPUT_PREFIX = "CRONCORD_OUTPUT_"


def run_seed(seed: int) -> Report:
    """Simulate a seed and check its history."""
    history, failovers = simulate(_simulate(seed), seed)
    report = check(history)
    report.counts["leader changes"] = failovers
    report.counts.update("job pauses" if it.job else "cluster pauses" for it in history.pauses)
    return report


def describe(seed: int, report: Report, scenario: str = "workflow.scenario") -> str:
    """Return the first violations of a seed, and the command that reproduces them."""
    lines = [f"{kind}: {text}" for kind, text in report.violations[:5]]
    return "\n  ".join([f"python -m tests.simulation.{scenario} {seed}", *lines])


async def _simulate(seed: int) -> tuple[History, int]:
    rng = random.Random(f"workflows {seed}")
    world = ServiceWorld(
        seed=seed,
        limits=PlannerTimeouts(lost_after_seconds=rng.choice([8.0, 20.0])),
        habits=Habits(snapshot_entries=rng.choice([50, 1000])),
    )
    history = History(random_jobs(rng, world.node_names))
    users = Users(world, history, rng)
    await world.begin()
    await users.create_channel()
    # All jobs are created between two scheduled times, so every workflow run has all its steps.
    await asyncio.sleep(PERIOD_SECONDS - (world.time + EPOCH.second) % PERIOD_SECONDS + 0.5)
    start = int(world.time)
    await users.create_jobs(start + SCHEDULE_SECONDS)
    times = range(start + PERIOD_SECONDS, start + int(SCHEDULE_SECONDS), PERIOD_SECONDS)
    for job in history.jobs.values():
        if job.period_seconds == PERIOD_SECONDS:
            history.scheduled_times[job.name] = list(times)

    watcher = asyncio.create_task(users.watch_jobs())
    actions = await act_during_faults(world, users, rng, ACTIVE_SECONDS)
    await asyncio.sleep(start + SCHEDULE_SECONDS - world.time)
    state = world.account.state
    await wait_until(
        world,
        lambda: all(it.done() for it in actions) and not (state.open_runs or state.deliveries),
        _DRAIN_SECONDS,
    )
    for task in (watcher, *actions):
        if not task.cancel():
            task.result()
    await users.read_run_history()
    history.executions = [_execution(witness) for witness in world.witnesses]
    history.notifications = list(world.notifications.values())
    diverged = [text for kind, text in world.account.problems if kind == "diverged"]
    assert not diverged, diverged
    world.is_over = True
    return history, len({entry.term for entry in world.account.entries.values()}) - 1


async def act_during_faults(
    world: ServiceWorld, users: Users, rng, seconds: float, action_seconds: float = _ACTION_SECONDS
) -> list[asyncio.Task]:
    kinds = frozenset({"leader", *rng.sample(["crash", "cut", "freeze", "transfer"], 1)})
    faults = Faults(world, random.Random(f"faults {world.seed}"), kinds, _OUTAGES_SECONDS)
    breaking = asyncio.create_task(faults.run(seconds - 15))
    actions, until = [], world.time + seconds
    while world.time < until:
        actions.append(asyncio.create_task(users.act()))
        await asyncio.sleep(min(rng.expovariate(1 / action_seconds), 10))
    await breaking
    faults.heal()
    return actions


async def wait_until(world: ServiceWorld, condition, seconds: float) -> None:
    until = world.time + seconds
    while not condition() and world.time < until:
        await asyncio.sleep(0.5)
    world.check_broken()


def _execution(witness: Witness) -> Execution:
    environment = witness.environment
    return Execution(
        job=environment["CRONCORD_JOB"],
        node=witness.node,
        run_id=environment["CRONCORD_RUN_ID"],
        attempt=int(environment["CRONCORD_ATTEMPT"]),
        nominal_time=parse_time(environment["CRONCORD_NOMINAL_TIME"]),
        value=environment.get(PARAMETER),
        inputs={
            name.removeprefix(_OUTPUT_PREFIX): value
            for name, value in environment.items()
            if name.startswith(_OUTPUT_PREFIX)
        },
        outputs=witness.outputs,
        began=witness.began,
        ended=float("inf") if witness.ended is None else witness.ended,
        exit_code=int(witness.how.split()[1]) if witness.how.startswith("exited") else None,
    )


def main(scenario: str, run: Callable[[int], Report]) -> int:
    parser = argparse.ArgumentParser(description=f"Check seeds of tests.simulation.{scenario}.")
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, nargs="?", default=1, help="the number of seeds")
    arguments = parser.parse_args()
    logging.disable()  # injected faults log warnings
    counts, failed = Counter[str](), 0
    for seed in range(arguments.first, arguments.first + arguments.count):
        report = run(seed)
        counts += report.counts
        if report.violations:
            failed += 1
            print(describe(seed, report, scenario), flush=True)
    for name, number in sorted(counts.items()):
        print(f"{number:8} {name}")
    print(f"{failed} of {arguments.count} seeds failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main("workflow.scenario", run_seed))
