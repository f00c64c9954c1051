"""Directed cases of autonomous jobs. After each, the cluster heals and the checker judges it.

Unless a case says otherwise, it begins at 15 s with one member, and a job that w1 runs every 10 s.
"""

import asyncio
import itertools

from msgspec.structs import replace

from croncord.domain.model import JobSpec, Target
from croncord.domain.runs.record import run_id
from croncord.scheduler.dispatcher import Dispatcher
from croncord.state.delegations.reports import ReportRuns
from croncord.state.runs.manual import TriggerRun
from tests.simulation.autonomous.checker import (
    SETTLED_SECONDS,
    Checker,
    every,
    is_scheduled,
    time_of,
)
from tests.simulation.autonomous.world import AutonomousWorld
from tests.simulation.cluster.descriptions import seconds, told
from tests.simulation.cluster.invariants import is_tick
from tests.simulation.cluster.loop import simulate
from tests.simulation.cluster.workload import put
from tests.simulation.cluster.world import Violation

JOB = "job"
RAN, LOST, UNREPORTED = {"succeeded"}, {"lost unreported"}, {"pending unreported"}


def on(name):
    return Target(nodes=(name,))


def tens(first, last):
    return list(range(first, last + 1, 10))


def case(**options):
    """Turn a coroutine function of a `Scene` into a test; see `run_case` for the options."""

    def decorate(play):
        def test():
            found = test.violations()
            assert not found, "\n".join(map(str, found[:5]))

        test.violations = lambda: run_case(play, **options)
        return test

    return decorate


class Scene:
    """A started world with its checker. Times are seconds of the simulation."""

    def __init__(self, world):
        self.world, self.do = world, world.do
        self.checker = Checker(world)
        self._numbers = itertools.count(1)
        self.n1, self.w1, self.w2 = (world.hosts[it] for it in ("n1", "w1", "w2"))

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

    @property
    def owners(self):
        return sorted(self.state.delegations.of_job(JOB))

    @property
    def unconfirmed(self):
        return self.state.delegations.unconfirmed_nodes(JOB)

    def reports(self):
        commands = (it.command for it in self.world.account.applied)
        return [it for it in commands if isinstance(it, ReportRuns)]

    async def until(self, condition, step=0.001):
        deadline = self.world.time + 30_000 * step
        while not condition():
            assert self.world.time < deadline, "the condition was never met"
            await asyncio.sleep(step)

    def drop_answers_after_next_report(self):
        """Let w1's next report with entries be committed, without w1 learning of it."""

        def cut(_index, command, _outcome):
            if isinstance(command, ReportRuns) and any(it.entries for it in command.reports):
                self.w1.cut_off()
                unsubscribe()

        unsubscribe = self.n1.member.subscribe(cut)


def run_case(play, *, members=1, is_healthy=False, **fields):
    """Return the violations. A failed assertion of the case itself is one of the kind `expected`."""

    async def judged():
        world = AutonomousWorld(
            0, node_names=("n1", "n2", "n3")[:members], dispatcher_type=Dispatcher
        )
        try:
            await world.begin()
            scene, failed = Scene(world), []
            await scene.save(**fields)
            await scene.at(15)
            try:
                await play(scene)
            except AssertionError as error:
                line = error.__traceback__.tb_next.tb_lineno
                failed.append(Violation("expected", f"line {line} at {world.time:.1f} s: {error}"))
            ahead_seconds = max(it.offset_ms for it in world.hosts.values()) / 1000
            scene.heal()
            await asyncio.sleep(SETTLED_SECONDS + ahead_seconds)
            print(*scene.history()[:200], sep="\n")  # noqa: T201  # pytest shows it on a failure
            return failed + scene.checker.violations(is_healthy=is_healthy)
        finally:
            world.is_over = True

    return simulate(judged())
