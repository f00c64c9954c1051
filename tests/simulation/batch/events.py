"""What happens to a batch workload from outside: files arrive, and nodes die."""

import asyncio
import random
from collections.abc import Iterator

from tests.simulation.batch.cluster import BatchWorld
from tests.simulation.batch.history import DATES, BatchHistory, File
from tests.simulation.batch.jobs import DATED_FILE, INBOX
from tests.simulation.cluster.machine import Witness
from tests.simulation.cluster.world import SimulatedNode
from tests.simulation.workflow.scenario import wait_until


def random_files(rng: random.Random, nodes: tuple[str, ...]) -> Iterator[File]:
    def file(node: str, path: str, created: int) -> File:
        grows = created + rng.choice([0, 12])
        return File(node, path, created, grows, grows + rng.choice([0, 12]))

    dated = [(node, DATED_FILE.format(date=day)) for day in DATES for node in nodes]
    for node, path in rng.sample(dated, 6):
        yield file(node, path, rng.randint(0, 50))
    # The run that gets the last file has usually begun to wait on the day before.
    for number, created in enumerate([*(rng.randint(0, 50) for _ in range(4)), 95]):
        yield file(rng.choice(nodes), INBOX.replace("*", str(number)), created)


async def lose_a_member(world: BatchWorld, history: BatchHistory, rng: random.Random) -> None:
    """Stop a node that runs a member of a group for so long that the run is declared lost."""

    def busy_nodes() -> list[str]:
        running = (it for it in world.witnesses if it.ended is None)
        return [it.node for it in running if history.jobs[_job_name(it)].is_group]

    await asyncio.sleep(rng.uniform(0, 80))
    await wait_until(world, busy_nodes, 15)
    for name in busy_nodes()[:1]:
        await _stop(world.nodes[name], rng, world.limits.lost_after_seconds + rng.uniform(5, 20))


async def break_patched_nodes(world: BatchWorld, rng: random.Random) -> None:
    """Stop a node soon after its script in a rollout has ended, and later one at any time."""

    def patched() -> list[str]:
        return [it.node for it in world.witnesses if _job_name(it) == "patch" and it.ended]

    await wait_until(world, patched, 50)
    await asyncio.sleep(1)
    for name in patched()[:1]:
        await _stop(world.nodes[name], rng, rng.uniform(18, 28))
    await asyncio.sleep(rng.uniform(25, 45))
    await _stop(rng.choice(list(world.nodes.values())), rng, rng.uniform(15, 25))


async def restart_the_leader(world: BatchWorld, rng: random.Random) -> None:
    await asyncio.sleep(rng.uniform(0, 80))
    if leader := world.leader():
        await _stop(leader, rng, 1)


async def _stop(node: SimulatedNode, rng: random.Random, seconds: float) -> None:
    rng.choice([node.kill, node.kill, node.power_cut])()
    await asyncio.sleep(seconds)
    if node.life is None:
        node.boot()


def _job_name(witness: Witness) -> str:
    return witness.environment["CRONCORD_JOB"]
