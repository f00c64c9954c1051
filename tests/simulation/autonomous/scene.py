"""Directed cases of autonomous jobs. After each, the cluster heals and the checker judges it.

Unless a case says otherwise, it begins at 15 s with one member, and a job that w1 runs every 10 s.
"""

import asyncio

from croncord.scheduler.dispatcher import Dispatcher
from croncord.state.delegations.reports import ReportRuns
from tests.simulation.autonomous.checker import SETTLED_SECONDS
from tests.simulation.autonomous.stage import JOB, Stage
from tests.simulation.autonomous.world import AutonomousWorld
from tests.simulation.cluster.loop import simulate
from tests.simulation.cluster.world import Violation

RAN, LOST, UNREPORTED = {"succeeded"}, {"lost unreported"}, {"pending unreported"}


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


class Scene(Stage):
    def __init__(self, world):
        super().__init__(world)
        self.n1, self.w1, self.w2 = (world.hosts[it] for it in ("n1", "w1", "w2"))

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
