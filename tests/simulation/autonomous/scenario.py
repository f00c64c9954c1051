"""Autonomous jobs under random faults and edits.

Every fourth seed has only edits. Faults after which a time may start twice, as the manual states,
are left out. Scan seeds with `python -m tests.simulation.autonomous.scenario FIRST COUNT`.
"""

import asyncio
import logging
import random
import sys

from croncord.domain.model import Misfire, Target
from croncord.scheduler.dispatcher import Dispatcher
from croncord.state.cluster.nodes import DrainNode
from croncord.state.cluster.settings import PauseCluster
from croncord.state.delegations.owners import ReclaimJob
from croncord.state.jobs import DeleteJob, PauseJob
from tests.simulation.autonomous.checker import SETTLED_SECONDS, every
from tests.simulation.autonomous.stage import Stage, on
from tests.simulation.autonomous.world import AutonomousWorld
from tests.simulation.cluster.loop import simulate
from tests.simulation.cluster.world import Habits

FAULT_SECONDS = 150
HOSTS = ("w1", "w1", "w2", "n1")
JOBS = ("job0", "job1", "job2")
PERIODS = (4, 5, 10, 15, 30)


class Scenario(Stage):
    def __init__(self, world):
        super().__init__(world)
        self.rng = random.Random(f"autonomous {world.seed}")
        self.is_healthy = world.seed % 4 == 0
        self.log = []

    async def play(self):
        for job_id in JOBS:
            await self.save(job_id=job_id, **self._random_fields())
        edits = [self.edit, self.reschedule, self.retarget, self.toggle, self.pause]
        edits += [self.pause_cluster, self.run_now, self.delete]
        faults = [self.cut, self.cut_one_way, self.crash, self.power_cut, self.freeze, self.drain]
        faults += [self.stop_members, self.slow_network, self.break_store]
        faults += self.rng.choice(
            [[self.set_clock] * 2, [self.lose_journal, self.reclaim, self.join_again]]
        )
        actors = [self._repeat(self.rng.sample(edits, 5), JOBS) for _ in range(2)]
        if not self.is_healthy:
            actors += [self._repeat(self.rng.sample(faults, 4), HOSTS) for _ in range(2)]
        await asyncio.gather(*actors)
        self.heal()
        await asyncio.sleep(15)
        await self.do(PauseCluster, paused=False)
        for name in self.state.nodes:
            await self.do(DrainNode, name=name, draining=False)
        await asyncio.sleep(SETTLED_SECONDS + 30)
        return self.checker.violations(is_healthy=self.is_healthy)

    def _random_fields(self):
        choice = self.rng.choice
        target = choice([*map(on, HOSTS), Target(every_node=True, nodes=("n1", "w1", "w2"))])
        if_up = Misfire(if_host_was_up=not target.every_node)
        return {
            "target": target,
            "schedule": every(choice(PERIODS)),
            "script": f"play {choice([0.1, 1, 1, 7, 12])} 20 0",
            "overlap": choice(["allow", "skip", "queue_one"]),
            "jitter_seconds": choice([0, 0, 0, 3, 12]),
            "misfire": choice([Misfire(), Misfire(policy="skip"), if_up]),
        }

    async def _repeat(self, actions, subjects):
        rng, world = self.rng, self.world
        while True:
            # Most races are around a scheduled time.
            near = 10 - world.time % 5 + rng.uniform(-1.2, 0.2)
            await asyncio.sleep(rng.choice([near, near, rng.uniform(0, 2), rng.uniform(0, 20)]))
            if world.time > FAULT_SECONDS:
                return
            action, name = rng.choice(actions), rng.choice(subjects)
            if subject := world.hosts.get(name) or self.state.jobs.get(name):
                line = [f"{world.time:.2f} {action.__name__} {name}"]
                self.log.append(line)
                await action(subject)
                line.append(f"until {world.time:.2f}")

    async def _outage(self):
        await asyncio.sleep(self.rng.choice([0.3, 3, 12, 40, 80]) * self.rng.uniform(0.8, 1.2))

    # Edits

    async def edit(self, job, **fields):
        await self.world.attempt(self.put_job, job_id=job.id, **fields)

    async def reschedule(self, job):
        await self.edit(job, schedule=every(self.rng.choice(PERIODS)))

    async def retarget(self, job):
        if not job.spec.target.every_node:
            await self.edit(job, target=on(self.rng.choice(HOSTS)))

    async def toggle(self, job):
        await self.edit(job, autonomous=not job.spec.autonomous)

    async def pause(self, job):
        await self._switch(PauseJob, "paused", job_id=job.id)

    async def pause_cluster(self, _job):
        await self._switch(PauseCluster, "paused")

    async def _switch(self, command, field, **fields):
        await self.world.attempt(command, **{field: True}, **fields)
        await asyncio.sleep(self.rng.choice([0, 1, 15]))
        await self.world.attempt(command, **{field: False}, **fields)

    async def run_now(self, job):
        await self.world.attempt(self.trigger, job_id=job.id)

    async def delete(self, job):
        if job.id == JOBS[0] and self.world.time > FAULT_SECONDS / 2:
            await self.world.attempt(DeleteJob, job_id=job.id)

    # Faults

    async def drain(self, node):
        await self._switch(DrainNode, "draining", name=node.name)

    async def cut(self, node):
        node.cut_off()
        await self._outage()
        node.reconnect()

    async def cut_one_way(self, node):
        order = self.rng.choice([1, -1])
        others = self.world.nodes.keys() - {node.name}
        self.world.network.cuts |= {(it, node.name)[::order] for it in others}
        await self._outage()
        node.reconnect()

    async def crash(self, *nodes):
        living = [it for it in nodes if it.life is not None]
        for node in living:
            node.kill()
        await self._outage()
        for node in living:
            node.boot()

    async def power_cut(self, node):
        node.machine.power_cut()
        await self.crash(node)

    async def stop_members(self, _node):
        await self.crash(*[*self.world.nodes.values()][-self.rng.choice([2, 3]) :])

    async def freeze(self, node):
        if node.is_up:
            life = node.life
            life.freeze()
            await self._outage()
            if life is node.life:
                life.thaw()

    async def slow_network(self, _node):
        habits = self.world.habits
        habits.loss, habits.repeat = self.rng.choice([0, 0.1]), self.rng.choice([0, 0.2])
        habits.delay_seconds = (0.001, self.rng.choice([0.02, 0.3]))

    async def break_store(self, node):
        node.machine.store.is_broken = True
        await self._outage()
        node.machine.store.is_broken = False

    async def lose_journal(self, node):
        node.machine.replace_store({})
        await self.power_cut(node)

    async def set_clock(self, node):
        if node.name in self.world.worker_names:
            node.set_clock(self.rng.choice([-45, -8, 8, 45]) * 1000)
            await self._outage()
            node.set_clock(0)

    async def join_again(self, node):
        """A worker is cut off, and then replaces itself."""
        if node.name not in self.world.worker_names:
            return
        node.cut_off()
        await self._outage()
        while not await node.is_admitted():
            node.cut_off()
            await asyncio.sleep(3)
        was_running = node.life is not None
        node.kill()
        node.replace_data()
        node.reconnect()
        if was_running:
            node.boot()

    async def reclaim(self, node):
        """The host stays off until its journal is gone."""
        if node.life is not None:
            node.power_cut()
            node.machine.replace_store({})
            await self._outage()
            for job_id in JOBS:
                await self.world.attempt(ReclaimJob, job_id=job_id, nodes=(node.name,))
            node.boot()


def run_seed(seed):
    """Return the played scenario and its violations."""

    async def play():
        members = ("n1", "n2", "n3") if seed % 3 == 1 else ("n1",)
        world = AutonomousWorld(seed, node_names=members, habits=Habits(snapshot_entries=200))
        if seed % 5:  # checking every plan doubles its cost
            world.dispatcher_type = Dispatcher
        try:
            await world.begin()
            scenario = Scenario(world)
            return scenario, await scenario.play()
        finally:
            world.is_over = True

    return simulate(play(), seed)


def _main(first, count):
    logging.disable(logging.WARNING)
    failed = 0
    for seed in range(first, first + count):
        scenario, found = run_seed(seed)
        failed += bool(found)
        lines = [*map(" ".join, scenario.log), *scenario.history()] if count == 1 else []
        lines += [f"seed {seed}: {len(found)} violations", *(f"    {it}" for it in found[:3])]
        print(*lines, sep="\n", flush=True)  # noqa: T201
    return bool(failed)


if __name__ == "__main__":
    sys.exit(_main(*map(int, sys.argv[1:])))
