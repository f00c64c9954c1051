"""What delegations cost members and their node, counted in lines that run."""

import asyncio
import sys
from collections import Counter
from contextlib import contextmanager
from datetime import timedelta

import pytest

from croncord.domain.delegation import Entry
from croncord.domain.feature_level import LEVEL
from croncord.domain.model import Target
from croncord.node.autonomous.local_jobs import LocalJobs
from croncord.node.autonomous.ports import LocalHost
from croncord.state.cluster.nodes import PutNode
from croncord.state.cluster.settings import PauseCluster
from croncord.state.delegations.reports import EXCESS_MAX, JobReport, ReportRuns
from tests.simulation.cluster.loop import simulate
from tests.support.backend.volatile_store import VolatileStore
from tests.support.builders import Cluster, at, node

pytestmark = [pytest.mark.guard, pytest.mark.full]


@contextmanager
def counted():
    lines = Counter()

    def trace(frame, _event, _argument):
        lines[frame.f_code.co_qualname] += 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        yield lines
    finally:
        sys.settrace(before)


class Fleet(Cluster):
    def __init__(self, size):
        super().__init__("n1")
        self.state.check = lambda: None
        for number in range(1, size + 1):
            role = "worker" if number > 3 else self.state.nodes["n1"].role
            self.do(PutNode(at=self.now, node=node(f"n{number}", role=role, level=LEVEL)))

    def add_jobs(self, name, count, schedule="* * * * *", *, autonomous=True, **target):
        for number in range(count):
            self.add_job(
                f"{name}-{number}", schedule, autonomous=autonomous, target=Target(**target)
            )

    def report(self, name, *times):
        """Report these starts of each of the node's jobs, and confirm their recalls."""
        entries = tuple(Entry(time=it, at=it, action="started", job_version=1) for it in times)
        reports = tuple(
            JobReport(
                job_id=it.job_id,
                delegation=it.terms.id,
                job_version=it.terms.job_version,
                until=max(times, default=it.reported_until),
                entries=entries,
                is_final=it.terms.is_recalled,
            )
            for it in self.state.delegations.of_node(name).values()
        )
        self.do(ReportRuns(at=self.now, node=name, instance="", member="n1", reports=reports))

    def pause(self, paused):
        self.do(PauseCluster(at=self.now, paused=paused))

    def run_minute(self):
        self.now += timedelta(minutes=1)
        self.decide()
        for name in self.state.nodes if self.state.delegations else ():
            self.report(name, self.now)
        self.claim_all()
        for run in [*self.state.open_runs.values()]:
            self.finish(run)


def every_node_costs(size):
    fleet = Fleet(size)
    with counted() as creation:
        fleet.add_jobs("all", 1, every_node=True)
    with counted() as minute:
        fleet.run_minute()
    with counted() as short_pause:
        fleet.pause(True)
        fleet.pause(False)
        for name in fleet.state.nodes:
            fleet.report(name)
    assert len(fleet.rows) == len(fleet.state.delegations) == size
    return creation, minute, short_pause


def test_an_every_node_job_costs_the_same_per_node_on_a_thousand_nodes():
    for small, large in zip(every_node_costs(50), every_node_costs(1000), strict=True):
        assert large.total() / 1000 < 1.2 * small.total() / 50, large.most_common(5)


def pause_and_resume(size):
    fleet = Fleet(size)
    for name in fleet.state.nodes:
        fleet.add_jobs(name, 20, nodes=(name,))
    with counted() as pause:
        fleet.pause(True)
    for name in fleet.state.nodes:
        fleet.report(name)
    assert not fleet.state.delegations
    with counted() as resume:
        fleet.pause(False)
    assert len(fleet.state.delegations) == 20 * size
    return pause, resume


def test_pausing_or_resuming_the_cluster_takes_few_steps_for_each_of_10000_delegations():
    for lines in pause_and_resume(500):
        assert lines.total() / 10_000 < 500, lines.most_common(5)


def test_a_node_cannot_keep_recording_more_than_one_run_per_second():
    fleet = Fleet(1)
    fleet.add_jobs("job", 1, "0 3 * * *", nodes=("n1",))
    fleet.now = at(60)
    for second in range(20):
        fleet.report("n1", *(at(second + it / 1000) for it in range(1, 1001)))
    assert len(fleet.state.open_runs) == EXCESS_MAX + 20
    fleet.report("n1", at(21), at(22))
    assert len(fleet.state.open_runs) == EXCESS_MAX + 22


class Host:
    """The clock, replica and runner of n1. It prepares one script at a time, and none ends."""

    PREPARE_SECONDS = 0.005

    def __init__(self, fleet):
        self.fleet, self.state = fleet, fleet.state
        self.delays, self.commands, self._scripts = [], [], {}
        self._preparing, self._began = asyncio.Lock(), self.monotonic()
        self.jobs = LocalJobs(
            LocalHost(VolatileStore(), self, lambda: 1e6, lambda: ((0, 1),)),
            name="n1",
            instance="",
            replica=self,
            clock=self,
            leader_now=self.now,
            is_current=lambda: True,
            take_over=lambda _: True,
        )
        self.task = asyncio.create_task(self.jobs.run())

    sleep = staticmethod(asyncio.sleep)

    def monotonic(self):
        return asyncio.get_running_loop().time()

    def now(self):
        return at(round(self.monotonic() - self._began, 3))

    async def barrier(self):
        pass

    async def propose(self, command):
        self.commands.append(command)
        outcome = self.fleet.do(command)
        self.jobs.on_state_change()
        return outcome

    async def launch_local(self, request):
        self._scripts[request.job_id] = [request.key]
        async with self._preparing:
            await asyncio.sleep(self.PREPARE_SECONDS)
        await asyncio.sleep(request.not_before - self.monotonic())
        self.delays.append(self.monotonic() - request.not_before)
        async with self._preparing:  # the answers of the shims arrive one by one
            await asyncio.sleep(self.PREPARE_SECONDS)

    def scripts_of(self, job_id):
        return self._scripts.get(job_id, ())

    def local_attempts(self):
        return ()

    local_scripts = local_attempts


def burst(due, others):
    fleet = Fleet(1)
    fleet.add_jobs("due", due, nodes=("n1",))
    fleet.add_jobs("other", others, "0 3 * * *", nodes=("n1",))

    async def main():
        host = Host(fleet)
        await asyncio.sleep(57)
        fleet.run_until(at(60))
        host.commands.clear()
        with counted() as lines:
            await asyncio.sleep(7)
        assert len(host.delays) == fleet.state.load_of("n1") == due
        return host, lines

    return simulate(main())


def test_200_of_2000_jobs_start_on_time_without_a_pass_over_all_for_each():
    (_, alone), (host, lines) = burst(200, 0), burst(200, 1800)
    assert max(host.delays) < 0.01
    assert lines.total() < 4 * alone.total(), (lines - alone).most_common(5)


def test_runs_that_start_together_share_a_report():
    assert len(burst(4, 16)[0].commands) == 1


def test_a_node_without_delegations_never_wakes_up():
    async def main():
        host = Host(Fleet(1))
        await asyncio.sleep(1)
        host.jobs.on_state_change()
        with counted() as lines:
            await asyncio.sleep(3600)
        assert not host.task.done()
        return [
            it
            for it in lines
            if it.startswith(("LocalJobs", "LocalStarts", "Reporter", "wait_for"))
        ]

    assert simulate(main()) == []
