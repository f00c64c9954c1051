"""Runs random batch jobs on a simulated cluster with faults, and checks the history.

A seed simulates two busy minutes of one theme, or the days around the end of a month.

python -m tests.simulation.batch.scenario 7          one seed
python -m tests.simulation.batch.scenario 0 200      200 seeds, starting at 0
"""

import asyncio
import random
import sys
from datetime import date, timedelta

from croncord.scheduler.planner_input import PlannerTimeouts
from croncord.state.groups.fan_out_data import FAN_OUT_DATA
from croncord.state.groups.group import GROUPS
from croncord.state.state import ClusterState
from tests.simulation.batch.checker import check
from tests.simulation.batch.cluster import BatchWorld
from tests.simulation.batch.days import DAY_SECONDS, DUE_SECONDS
from tests.simulation.batch.events import (
    break_patched_nodes,
    lose_a_member,
    random_files,
    restart_the_leader,
)
from tests.simulation.batch.history import NEVER, START, BatchHistory, Process
from tests.simulation.batch.theme_workload import ThemeUsers
from tests.simulation.batch.themes import MIXED, MONTH_END, ROLLOUTS, THEMES, Theme
from tests.simulation.cluster.loop import simulate
from tests.simulation.cluster.machine import Witness
from tests.simulation.cluster.world import Habits
from tests.simulation.workflow.checker import Report
from tests.simulation.workflow.history import DEFAULT_VALUE, PARAMETER
from tests.simulation.workflow.scenario import act_during_faults, main, wait_until

_ACTIVE_SECONDS = 80
_SCHEDULE_SECONDS = 125
_DRAIN_SECONDS = 400
_DAYS = 9


def run_seed(seed: int) -> Report:
    """Simulate a seed and check its history."""
    history, world = simulate(_simulate(seed), seed)
    report = check(history)
    report.violations += [it for it in world.account.problems if it[0] == "diverged"]
    report.violations += [("leftover", it) for it in _leftovers(world.account.state)]
    report.counts["leader changes"] = len({it.term for it in world.account.entries.values()}) - 1
    report.counts["restarts from a snapshot"] = world.snapshot_restarts
    report.counts.update("job pauses" if it.job else "cluster pauses" for it in history.pauses)
    report.counts.update(
        f"{it.kind} requests" for it in history.requests if it.result == "accepted"
    )
    return report


def theme_of(seed: int) -> Theme:
    return THEMES[seed % len(THEMES)]


def has_many_faults(seed: int) -> bool:
    """Faults excuse delays, so the rules about times apply more often without them."""
    return theme_of(seed) is MIXED or seed // len(THEMES) % 3 == 2


async def _simulate(seed: int) -> tuple[BatchHistory, BatchWorld]:
    rng, theme = random.Random(f"batch {seed}"), theme_of(seed)
    world = BatchWorld(
        seed=seed,
        limits=PlannerTimeouts(lost_after_seconds=8.0),
        habits=Habits(snapshot_entries=40),
    )
    for node in rng.sample(list(world.nodes.values()), 2):
        node.capabilities = ("containers",)
    history = BatchHistory({job.name: job for job in theme.jobs(rng)}, files=world.files)
    users = ThemeUsers(world, history, rng, theme)
    await world.begin()
    await users.create_channel()
    await (_month_end if theme is MONTH_END else _busy_minutes)(world, users, history, rng)
    await users.read_run_history()
    await users.read_failures()
    history.executions = [process_of(witness) for witness in world.witnesses]
    world.is_over = True
    return history, world


async def _busy_minutes(world: BatchWorld, users: ThemeUsers, history: BatchHistory, rng) -> None:
    world.files += random_files(rng, world.node_names)
    await users.save_holidays(frozenset())
    await users.plan_blackouts()
    await users.create_jobs(_SCHEDULE_SECONDS)
    await users.read_warnings()
    watchers = [*map(asyncio.create_task, (users.watch_jobs(), world.sample(history)))]
    await asyncio.sleep(10)
    outage = asyncio.create_task(_stop_nodes(world, history, rng))
    if has_many_faults(world.seed):
        actions = await act_during_faults(world, users, rng, _ACTIVE_SECONDS)
    else:
        actions = await _act(world, users, rng)
    await outage
    await asyncio.sleep(max(10, _SCHEDULE_SECONDS + 5 - world.time))
    runs = world.account.state.open_runs
    await wait_until(world, lambda: all(it.job == "inbox" for it in runs.values()), _DRAIN_SECONDS)
    await users.cancel_endless_waits()
    await wait_until(world, lambda: not runs and all(it.done() for it in actions), 30)
    for task in (*watchers, *actions):
        if not task.cancel():
            task.result()


async def _act(world: BatchWorld, users: ThemeUsers, rng) -> list[asyncio.Task]:
    actions, until = [], world.time + _ACTIVE_SECONDS
    while world.time < until:
        actions.append(asyncio.create_task(users.act()))
        await asyncio.sleep(rng.uniform(0, 5))
    return actions


async def _stop_nodes(world: BatchWorld, history: BatchHistory, rng) -> None:
    if theme_of(world.seed) is ROLLOUTS:
        await break_patched_nodes(world, rng)
    elif not has_many_faults(world.seed):
        await restart_the_leader(world, rng)
    elif world.seed % 2:
        await lose_a_member(world, history, rng)


async def _month_end(world: BatchWorld, users: ThemeUsers, history: BatchHistory, rng) -> None:
    """The nodes run only around each day's scheduled time, and on some days not at all."""
    holidays = frozenset({START.date() + timedelta(days=rng.choice([2, 3, 6, 7]))})
    await users.save_holidays(holidays)
    await users.create_jobs(_DAYS * DAY_SECONDS)
    for day in range(_DAYS):
        if 0 < day < _DAYS - 1 and rng.random() < 0.2:
            continue
        for node in world.nodes.values():
            node.kill()
        await asyncio.sleep(day * DAY_SECONDS + DUE_SECONDS - 5 - world.time)
        for node in world.nodes.values():
            node.boot()
        sampler = asyncio.create_task(world.sample(history))
        await asyncio.sleep(rng.uniform(4.5, 6))
        if rng.random() < 0.3 and (leader := world.leader()):
            leader.kill()
            world.later(1, leader.boot)
        await asyncio.sleep(8)
        if rng.random() < 0.7:
            holidays ^= {START.date() + timedelta(days=day + rng.randint(1, 4))}
            await users.save_holidays(holidays)
            await asyncio.sleep(2)
        await wait_until(world, lambda: not world.account.state.open_runs, _DRAIN_SECONDS)
        sampler.cancel()


def _leftovers(state: ClusterState) -> list[str]:
    """Only a group with a lost run may stay, because its node can still report a result."""
    lost = tuple(run.group for run in state.lost.values() if run.group)
    tables = {
        "runs": state.open_runs,
        "groups": [key for key in GROUPS.of(state) if key not in lost],
        "group outputs": [key for key in FAN_OUT_DATA.of(state) if not key.startswith(lost)],
        "group members": state.group_index.members,
        "running groups": state.group_index.running,
        "queued groups": state.group_index.queued,
        "waits for jobs": state.waits.for_jobs,
        "waits for files": state.waits.for_files,
        "unstarted runs": state.waits.unstarted,
    }
    return [f"{name}: {list(table)}" for name, table in tables.items() if table]


def process_of(witness: Witness) -> Process:
    environment = witness.environment
    return Process(
        run_id=environment["CRONCORD_RUN_ID"],
        attempt=int(environment["CRONCORD_ATTEMPT"]),
        node=witness.node,
        revision=int(environment["REVISION"]),
        business_date=date.fromisoformat(environment["CRONCORD_BUSINESS_DATE"]),
        item=environment.get("CRONCORD_ITEM", ""),
        file=environment.get("CRONCORD_FILE", ""),
        printed_items=witness.items,
        began=witness.began,
        ended=NEVER if witness.ended is None else witness.ended,
        exit_code=int(witness.how.split()[1]) if witness.how.startswith("exited") else None,
        value=environment.get(PARAMETER, DEFAULT_VALUE),
    )


if __name__ == "__main__":
    sys.exit(main("batch.scenario", run_seed))
