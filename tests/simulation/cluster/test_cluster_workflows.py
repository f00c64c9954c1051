"""A flow of eight jobs with two branches that join, while leaders die and parts fail."""

import asyncio
import random
from collections import Counter
from datetime import datetime

import pytest

from croncord.domain.model import Dependency, JobSpec
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import Run, run_id
from croncord.state.command import Command
from croncord.state.jobs import PutJob
from croncord.state.runs.manual import TriggerRun
from croncord.state.workflows.reruns import ContinueFlow
from tests.simulation.cluster.descriptions import told
from tests.simulation.cluster.faults import Faults
from tests.simulation.cluster.loop import simulate
from tests.simulation.cluster.workload import SimulatedUsers
from tests.simulation.cluster.world import World

pytestmark = pytest.mark.simulation

BEFORE = {
    "load": (),
    "prices": ("load",),
    "sums": ("prices",),
    "stock": ("load",),
    "count": ("stock",),
    "join": ("sums", "count"),
    "report": ("join",),
    "mail": ("report", "load"),
}
"""What each part waits for, all of it."""
ENTRIES = 24
"""So many the log gets from the beginning of a flow that nothing disturbs to its end."""
BAD = frozenset({RunState.FAILED, RunState.LOST})
PATIENCE_SECONDS = 200


async def _begin(seed: int, *, fail_percent: int = 0) -> tuple[World, SimulatedUsers]:
    world = World(seed=seed)
    users = SimulatedUsers(world, random.Random(f"flow {seed}"))
    await world.begin()
    for name, before in BEFORE.items():
        spec = JobSpec(
            name=name,
            script=f"play 0.7 {fail_percent} 0",
            after=tuple(Dependency(job=each) for each in before),
            after_mode="all",
            overlap="allow",
        )
        await _surely(users, lambda at, spec=spec: _put(spec, at))
    return world, users


def _put(spec: JobSpec, at: datetime) -> Command:
    return PutJob(at=at, job_id=spec.name, spec=spec, next_due=None)


async def _surely(users: SimulatedUsers, build) -> None:
    """Ask until it is known to be done; each command may come twice."""
    while (await users.change(build)).result != "ok":
        await asyncio.sleep(0.5)


def _trigger(key: str):
    return lambda at: TriggerRun(
        at=at, job_id="load", run_id=run_id("load", at, key), idempotency_key=key
    )


def _rows(world: World) -> list[Run]:
    return list(world.account.seen.values())


def _is_over(world: World, flows: int) -> bool:
    last = [run for run in _rows(world) if run.job == "mail" and run.state is RunState.SUCCEEDED]
    return len(last) == flows


async def _wait_for(world: World, flows: int) -> None:
    until = world.time + PATIENCE_SECONDS
    while not _is_over(world, flows):
        world.check_broken()
        assert world.time < until, [told(run) for run in _rows(world)]
        await asyncio.sleep(0.5)
    await asyncio.sleep(5)
    assert not world.account.problems


async def _leader_dies_at(entry: int) -> World:
    world, users = await _begin(entry)
    first = world.account.index
    task = asyncio.create_task(_surely(users, _trigger("night")))
    while world.account.index < first + entry and not _is_over(world, 1):
        await asyncio.sleep(0.005)
    if (leader := world.leader()) is not None:
        leader.kill()
        world.later(3, leader.boot)
    await task
    await _wait_for(world, 1)
    world.is_over = True
    return world


@pytest.mark.parametrize("first", range(1, ENTRIES, 6))
def test_a_leader_that_dies_at_any_point_changes_nothing(first):
    for entry in range(first, first + 6):
        world = simulate(_leader_dies_at(entry))
        assert Counter(run.job for run in _rows(world)) == Counter([*BEFORE]), entry
        assert Counter(witness.job_id for witness in world.witnesses) == Counter([*BEFORE]), entry
        assert len({run.flow_id for run in _rows(world)}) == 1


async def _people_go_on(seed: int, flows: int) -> World:
    world, users = await _begin(seed, fail_percent=25)
    short = (0.5, 8.0)
    faults = Faults(world, random.Random(seed), frozenset({"crash", "cut", "transfer"}), short)
    breaking = asyncio.create_task(faults.run(40))
    for number in range(flows):
        await _surely(users, _trigger(f"night {number}"))
    known: set[str] = set()
    while not (_is_over(world, flows) and breaking.done()):
        world.check_broken()
        failed = [r for r in _rows(world) if r.state in BAD and r.id not in known]
        for run in failed:
            known.add(run.id)
            await _surely(users, lambda at, run=run: _go_on(run, at))
        assert world.time < 600, [told(run) for run in _rows(world)]
        await asyncio.sleep(0.5)
    faults.heal()
    await _wait_for(world, flows)
    world.is_over = True
    return world


def _go_on(run: Run, at: datetime) -> Command:
    return ContinueFlow(
        at=at,
        job_id=run.job_id,
        failed_run=run.id,
        flow=run.flow_id,
        nominal_time=run.nominal_time,
        upstream=run.upstream,
        joined=run.joined,
    )


@pytest.mark.parametrize("seed", range(6))
def test_each_step_succeeds_once_however_often_users_resume_from_a_failed_step(seed):
    world = simulate(_people_go_on(seed, 3))
    good = Counter((r.flow_id, r.job) for r in _rows(world) if r.state is RunState.SUCCEEDED)
    assert len(good) == 3 * len(BEFORE)
    assert set(good.values()) == {1}
