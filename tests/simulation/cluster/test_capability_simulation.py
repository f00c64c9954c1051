"""Nodes restart with and without a container runtime while container jobs are due."""

import asyncio
import random

import pytest

from croncord.node.agent.agent import Agent
from croncord.state.cluster import nodes
from tests.simulation.cluster.loop import simulate
from tests.simulation.workflow.cluster import ServiceWorld
from tests.support.backend.services import ADMIN

pytestmark = pytest.mark.simulation

SEEDS = range(3)
JOB = {
    "schedule": "*/2 * * * * *",
    "script": "play 0.5 30 0",
    "container": {"image": "busybox"},
    "retries": {"count": 1, "delay_seconds": 1, "other_node": True},
    "overlap": "allow",
}


class RestartingWorld(ServiceWorld):
    def __post_init__(self):
        super().__post_init__()
        self.misplaced = []
        self.claimed_earlier = {name: set() for name in self.nodes}

    async def restart(self, node, capabilities, seconds):
        node.kill()
        await asyncio.sleep(seconds)
        # A claim cannot be withdrawn; a real node fails such an attempt with `start_failed`.
        self.claimed_earlier[node.name] = set(self.account.claims)
        node.capabilities = capabilities
        node.boot()

    def began(self, witness):
        super().began(witness)
        is_new = witness.key not in self.claimed_earlier[witness.node]
        if is_new and not self.nodes[witness.node].capabilities:
            self.misplaced.append(witness)


async def misplaced_scripts(seed):
    rng, world = random.Random(seed), RestartingWorld(seed=seed)
    await world.begin()
    for name, target in {"one": {}, "each": {"every_node": True}}.items():
        fields = JOB | {"name": name, "target": target}
        await world.call(lambda services, fields=fields: services.jobs.create(ADMIN, fields))
    for _ in range(10):
        node = rng.choice(list(world.nodes.values()))
        await world.restart(node, () if node.capabilities else ("containers",), rng.uniform(3, 5))
        await asyncio.sleep(4)
    world.check_broken()
    world.is_over = True
    assert not world.account.problems
    assert len(world.witnesses) > 20
    return world.misplaced


@pytest.mark.parametrize("seed", SEEDS)
def test_no_container_job_starts_on_a_node_without_a_runtime(seed):
    assert simulate(misplaced_scripts(seed), seed) == []


@pytest.mark.full
@pytest.mark.parametrize(
    "bug",
    [
        (Agent, "_takes_runs", lambda it: it._is_caught_up),
        (nodes, "unassign_refused", lambda *_: None),
    ],
    ids=["claims before it registers", "keeps its assigned runs"],
)
def test_the_simulation_finds_a_planted_bug(monkeypatch, bug):
    monkeypatch.setattr(*bug)
    assert any(simulate(misplaced_scripts(seed), seed) for seed in range(20))
