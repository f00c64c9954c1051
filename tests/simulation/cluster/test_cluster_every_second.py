"""A job that runs every second, on simulated clusters that are slow or interrupted."""

import asyncio
import random
import statistics

import pytest

from croncord.domain.model import JobSpec
from tests.simulation.cluster.descriptions import seconds
from tests.simulation.cluster.loop import simulate
from tests.simulation.cluster.matrix import most_at_once
from tests.simulation.cluster.workload import SimulatedUsers
from tests.simulation.cluster.world import Habits, World

pytestmark = pytest.mark.simulation

WATCHED = 60


def every_second(script_seconds, disturb=None, **habits):
    """Return the world, and the records of the job's first minute."""

    async def played():
        world = World(seed=1, node_names=("n1", "n2", "n3"), habits=Habits(**habits))
        await world.begin()
        await asyncio.sleep(10)
        spec = JobSpec(name="a", script=f"play {script_seconds} 0 0", schedule=("* * * * * *",))
        await SimulatedUsers(world, random.Random(1)).create(spec, "a")
        await asyncio.sleep(10.3)
        if disturb is not None:
            await disturb(world)
        await asyncio.sleep(WATCHED)
        world.is_over = True
        return world

    world = simulate(played())
    assert most_at_once(world, "a") == 1
    return world, sorted(world.account.seen.values(), key=lambda run: run.id)[:WATCHED]


def lateness(world):
    return [it.began - seconds(world.account.seen[it.key.run_id].due_at) for it in world.witnesses]


async def stall_leader(world):
    life = world.leader().life
    life.freeze()
    await asyncio.sleep(4)
    life.thaw()


async def restart_executor(world):
    node = world.nodes[world.witnesses[-1].node]
    node.kill()
    await asyncio.sleep(2)
    node.boot()


def test_distant_nodes_skip_nothing_and_do_not_fall_behind():
    world, runs = every_second(0.01, delay_seconds=(0.1, 0.12), loss=0.01)
    assert {run.state for run in runs} == {"succeeded"}
    assert max(lateness(world)) < 2
    assert statistics.median(lateness(world)) < 0.35


def test_distant_nodes_start_on_time_once_they_have_caught_up():
    world, runs = every_second(0.01, delay_seconds=(0.1, 0.101))
    assert {run.state for run in runs} == {"succeeded"}
    assert max(lateness(world)[15:]) < 0.1
    assert world.account.problems == []


@pytest.mark.parametrize("after_seconds", [0.25, 0.5])
def test_a_distant_node_that_restarts_starts_no_run_twice(after_seconds):
    async def disturb(world):
        await asyncio.sleep(after_seconds)
        await restart_executor(world)

    world, runs = every_second(0.01, disturb, delay_seconds=(0.1, 0.101))
    assert {run.state for run in runs} == {"succeeded"}
    assert len({it.key for it in world.witnesses}) == len(world.witnesses)
    assert world.account.problems == []


@pytest.mark.parametrize("disturb", [stall_leader, restart_executor])
def test_a_short_interruption_delays_runs_and_skips_none(disturb):
    world, runs = every_second(0.4, disturb)
    assert {run.state for run in runs} == {"succeeded"}
    assert max(lateness(world)) > 1
    assert lateness(world)[-1] < 0.2
    assert world.account.state.cluster_delays.alerted_at is None


def test_a_script_longer_than_its_period_is_skipped_and_never_starts_late():
    world, runs = every_second(2.5)
    assert [run.reason for run in runs] == [None, "overlap", "overlap"] * (WATCHED // 3)
    assert max(lateness(world)) < 0.5
