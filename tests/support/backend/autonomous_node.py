"""The real scheduler of n1's autonomous jobs in a `CronHost`, with scripts that end at once."""

import asyncio
from types import SimpleNamespace

from croncord.errors import Unreachable
from croncord.node.autonomous.local_jobs import LocalJobs
from croncord.node.autonomous.ports import LocalHost
from croncord.state.delegations.reports import JobReport, ReportRuns
from tests.support.backend.volatile_store import VolatileStore


async def confirm_delegations(backend, name):
    """Send the report of a node that has its current terms, and has started nothing."""
    reports = tuple(
        JobReport(
            job_id=it.job_id,
            delegation=it.terms.id,
            job_version=it.terms.job_version,
            until=it.reported_until,
            is_final=it.terms.is_recalled,
        )
        for it in backend.replica.state.delegations.of_node(name).values()
        if not it.is_confirmed
    )
    if reports:
        at = backend.clock.now()
        await backend.replica.propose(
            ReportRuns(at=at, node=name, instance="", member=name, reports=reports)
        )


class AutonomousNode:
    """It is also the runner and the replica of its `LocalJobs`."""

    def __init__(self, host):
        self._host, self._backend = host, host.backend
        self.store = VolatileStore()
        self.started = []
        """The IDs of the runs."""
        self._jobs = self._task = None

    async def follow(self):
        """Start or stop with the node, and let it work."""
        if not self._host.is_up:
            await self.stop()
            return
        if self._task is None:
            self._start()
        self._jobs.on_state_change()
        for _ in range(12):
            await asyncio.sleep(0)
        if self._task.done():
            self._task.result()

    def _start(self):
        host, clock = self._host, self._host.clock
        self._jobs = LocalJobs(
            LocalHost(
                self.store,
                self,
                instance_seconds=lambda: 1e6,
                off_periods=lambda: ((0, 1),),
                release_cause=lambda run: host.release_cause(run, is_adopted=True),
            ),
            name="n1",
            instance="",
            replica=self,
            clock=SimpleNamespace(now=host.now, monotonic=clock.monotonic, sleep=clock.sleep),
            leader_now=clock.now,
            is_current=lambda: host.is_connected,
            take_over=lambda _: True,
        )
        self._task = asyncio.create_task(self._jobs.run())

    async def stop(self):
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])
            self._task = None

    @property
    def state(self):
        return self._backend.state

    async def barrier(self):
        if not self._host.is_connected:
            raise Unreachable("n1 disconnected")

    async def propose(self, command):
        await self.barrier()
        return await self._backend.replica.propose(command)

    async def launch_local(self, request):
        self.started.append(request.key.run_id)

    def local_attempts(self):
        return ()

    def local_scripts(self):
        return ()

    def scripts_of(self, _job_id):
        return ()
