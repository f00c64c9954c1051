"""What the directed cases and the random scenario of autonomous jobs share."""

import asyncio
import itertools

from msgspec.structs import replace

from croncord.domain.model import JobSpec, Target
from croncord.domain.runs.record import run_id
from croncord.state.runs.manual import TriggerRun
from tests.simulation.autonomous.checker import Checker, every, is_scheduled, time_of
from tests.simulation.cluster.descriptions import seconds, told
from tests.simulation.cluster.invariants import is_tick
from tests.simulation.cluster.workload import put

JOB = "job"


def on(name):
    return Target(nodes=(name,))


class Stage:
    """A started world with its checker. Times are seconds of the simulation."""

    def __init__(self, world):
        self.world, self.do = world, world.do
        self.checker = Checker(world)
        self._numbers = itertools.count(1)

    @property
    def state(self):
        return self.world.account.state

    async def at(self, time):
        assert time >= self.world.time, "the previous step took too long"
        await asyncio.sleep(time - self.world.time)
        self.world.check_broken()

    def put_job(self, at, job_id=JOB, **fields):
        """Return the command that creates or edits a job. Its scripts see the number of the edit."""
        old = self.state.jobs.get(job_id)
        new = JobSpec(
            name=job_id, script="play 1 0 0", schedule=every(10), target=on("w1"), autonomous=True
        )
        environment = {"EDIT": str(next(self._numbers))}
        spec = replace(old.spec if old else new, environment=environment, **fields)
        return put(job_id, spec, at, old.version if old else 0, old)

    def trigger(self, at, job_id=JOB):
        key = f"key{next(self._numbers)}"
        new = run_id(job_id, at, f"manual:{key}", "")
        return TriggerRun(at=at, job_id=job_id, run_id=new, idempotency_key=key)

    async def save(self, **fields):
        return await self.do(self.put_job, **fields)

    def scripts(self, node=None, job_id=JOB):
        """Return the scheduled starts by time."""
        found = (it for it in self.world.witnesses if it.job_id == job_id and is_scheduled(it))
        return {time_of(it): it for it in found if node in (None, it.node)}

    def starts(self, node=None):
        return list(self.scripts(node))

    def record(self, time, target=""):
        ticks = filter(is_tick, reversed(self.world.account.seen.values()))
        wanted = (JOB, time, target)
        return next(
            (it for it in ticks if (it.job_id, seconds(it.nominal_time), it.target) == wanted), None
        )

    def results(self, *times, target=""):
        """Return the distinct states of those times' records, each with its reason."""
        records = (self.record(it, target) for it in times)
        return {it and f"{it.state} {it.reason or ''}".strip() for it in records}

    def heal(self):
        world = self.world
        world.network.cuts.clear()
        world.habits.loss = world.habits.repeat = 0.0
        world.habits.delay_seconds = (0.001, 0.02)
        for name in self.state.nodes:
            node = world.hosts[name]
            node.set_clock(0)
            node.machine.store.is_broken = False
            if node.life is None:
                node.boot()
            elif not node.is_up:
                node.life.thaw()

    def history(self):
        """Return all records and scripts, for a failure."""
        return [*map(told, self.world.account.seen.values()), *map(told, self.world.witnesses)]
