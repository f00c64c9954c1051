"""Runs failing jobs for some days on a simulated cluster with faults, and checks the failure list.

The nodes run for about a minute on three of five days. Then the scripts are fixed, and users rerun what
is owed, which must empty the list.

python -m tests.simulation.failures.scenario 7          one seed
python -m tests.simulation.failures.scenario 0 200      200 seeds, starting at 0
"""

import asyncio
import random
import sys
from collections.abc import Iterable

from croncord.protocol.ports import LaunchRequest
from croncord.scheduler.planner_input import PlannerTimeouts
from tests.simulation.batch.cluster import BatchScript, BatchWorld
from tests.simulation.batch.days import DAY_SECONDS
from tests.simulation.batch.history import File
from tests.simulation.batch.jobs import INBOX
from tests.simulation.batch.scenario import process_of
from tests.simulation.cluster.faults import Faults
from tests.simulation.cluster.loop import simulate
from tests.simulation.cluster.world import Habits
from tests.simulation.failures.checker import check
from tests.simulation.failures.history import FailureHistory, FailureJob
from tests.simulation.failures.recorder import Recorder
from tests.simulation.failures.work import task_of
from tests.simulation.failures.workload import FailureUsers, random_jobs
from tests.simulation.workflow.checker import Report
from tests.simulation.workflow.scenario import act_during_faults, main, wait_until

_DAYS = 5
_ACTIVE_SECONDS = 25
_DRAIN_SECONDS = 200
_OUTAGE_SECONDS = 30
"""Until then, the end of an earlier fault can start a stopped node."""
_FIX_ROUNDS = 6


class FixedScript(BatchScript):
    def __init__(self, request: LaunchRequest) -> None:
        super().__init__(request)
        self.seconds, self.exit_code = 0.3, 0


class SlowScript(BatchScript):
    """It outlasts the loss of its node."""

    def __init__(self, request: LaunchRequest) -> None:
        super().__init__(request)
        self.seconds *= 8


class Scenario:
    """A simulated cluster with its jobs and users."""

    def __init__(self, seed: int, jobs: Iterable[FailureJob], lost_after_seconds: float) -> None:
        self.rng = random.Random(f"failures {seed}")
        self.world = BatchWorld(
            seed=seed,
            limits=PlannerTimeouts(lost_after_seconds=lost_after_seconds),
            habits=Habits(snapshot_entries=40),
        )
        self.history = FailureHistory({job.name: job for job in jobs}, files=self.world.files)
        self.users = FailureUsers(self.world, self.history, self.rng)
        self.world.account.watches.append(Recorder(self.world.account, self.history))

    async def begin(self) -> None:
        await self.world.begin()
        await self.users.create_channel()
        await self.users.save_holidays(frozenset())
        await self.users.create_jobs(_DAYS * DAY_SECONDS)

    async def end(self) -> FailureHistory:
        await wait_until(self.world, lambda: not self.world.account.state.deliveries, 120)
        await self.users.review()
        self.history.executions = [process_of(it) for it in self.world.witnesses]
        self.history.notifications = list(self.world.notifications.values())
        self.world.is_over = True
        return self.history

    async def stop_until(self, time: float) -> None:
        for until in (self.world.time + _OUTAGE_SECONDS, time):
            for node in self.world.nodes.values():
                node.kill()
            await asyncio.sleep(until - self.world.time)
        for node in self.world.nodes.values():
            node.boot()

    def use_scripts(self, script_type: type[BatchScript]) -> None:
        for node in self.world.nodes.values():
            node.machine.script_type = script_type

    async def drain(self) -> None:
        """Wait until the only active runs are those that wait for a new file."""
        runs = self.world.account.state.open_runs
        await wait_until(
            self.world,
            lambda: all(it.job == "inbox" and it.is_waiting for it in runs.values()),
            _DRAIN_SECONDS,
        )

    async def busy_day(self) -> None:
        world, rng = self.world, self.rng
        for number in rng.sample(range(4), 2):  # a later day can rewrite a file
            node, path = rng.choice(list(world.nodes)), INBOX.replace("*", str(number))
            written = world.time + rng.randint(0, 15)
            for it in world.files:
                if (it.node, it.path) == (node, path):
                    it.removed = min(it.removed, written)
            world.files.append(File(node, path, written, written, written))
        await asyncio.sleep(12 - world.time % DAY_SECONDS)
        tasks = [asyncio.create_task(self._lose_runs())] if rng.random() < 0.5 else []
        tasks += await act_during_faults(world, self.users, rng, _ACTIVE_SECONDS, 1.5)
        await asyncio.gather(*tasks)
        await self.drain()
        await self.users.review()

    async def _lose_runs(self) -> None:
        """Stop a busy node for so long that its runs are declared lost."""
        world, job = (
            self.world,
            self.history.jobs[self.rng.choice(["index", "list", "list", "patch"])],
        )
        await asyncio.sleep(job.times[0] - world.time % DAY_SECONDS)
        self.use_scripts(SlowScript)
        await asyncio.sleep(1)
        self.use_scripts(BatchScript)
        node = world.nodes.get(world.witnesses[-1].node) if world.witnesses else None
        if node is not None:
            self.rng.choice([node.kill, node.kill, node.power_cut])()
            await asyncio.sleep(world.limits.lost_after_seconds + self.rng.uniform(5, 12))
            if node.life is None:
                node.boot()

    async def fix_everything(self) -> None:
        self.use_scripts(FixedScript)
        runs = self.world.account.state.open_runs
        for number in range(_FIX_ROUNDS):
            for job in sorted({it.job for it in await self.users.failures()}):
                await self.users.repair(job)
            if number >= 2:  # by now, what a rerun waits for would have been repaired
                await self.users.end_waits()
            # The rerun of a run with a file waits until that file has stopped changing.
            await wait_until(self.world, lambda: not any(it.rerun_of for it in runs.values()), 30)
            await self.drain()
        await self.users.review()


def run_seed(seed: int) -> Report:
    """Simulate a seed and check its history."""
    history, world = simulate(_simulate(seed), seed)
    report = check(history)
    report.violations += [it for it in world.account.problems if it[0] == "diverged"]
    if left := [it for it in history.steps[-1].listed if not it.is_acknowledged]:
        runs = [str(task_of(history, history.runs[it.run_id])) for it in left]
        report.violations.append(("repairs empty the failure list", str(runs)))
    report.counts["leader changes"] = len({it.term for it in world.account.entries.values()}) - 1
    report.counts["restarts from a snapshot"] = world.snapshot_restarts
    return report


async def _simulate(seed: int) -> tuple[FailureHistory, BatchWorld]:
    jobs = random_jobs(random.Random(f"jobs {seed}"), BatchWorld.node_names)
    scenario = Scenario(seed, jobs, lost_after_seconds=5.0)
    world, rng = scenario.world, scenario.rng
    await scenario.begin()
    await scenario.busy_day()
    for day in sorted(rng.sample(range(1, _DAYS), 2)):
        if rng.random() < 0.25:
            await Faults(world, rng, frozenset()).replace_node()
        await scenario.stop_until(day * DAY_SECONDS + 8)
        await scenario.busy_day()
    await scenario.fix_everything()
    return await scenario.end(), world


if __name__ == "__main__":
    sys.exit(main("failures.scenario", run_seed))
