"""The planner's backend with sample crontabs on n1, and a model of the cron that runs them."""

from collections import Counter
from contextlib import asynccontextmanager
from datetime import timedelta

import msgspec
from msgspec.structs import replace

from croncord.config.settings import Settings
from croncord.domain.feature_level import LEVEL
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.domain.runs.record import tick_run_id
from croncord.errors import Unreachable
from croncord.features.discovery import operations as ops
from croncord.features.discovery.host.machine import Machine
from croncord.features.discovery.host.requests import move, scan
from croncord.features.discovery.host_process import why_left_to_host
from croncord.features.discovery.hosts import Hosts
from croncord.features.discovery.messages import Move, Scan
from croncord.features.discovery.service import DiscoveryService
from croncord.features.discovery.tasks import NodeHandover, UnfinishedAdoptions
from croncord.node.agent.result_queue import unstarted
from croncord.protocol.ports import LogKey
from croncord.state.adoptions.table import ADOPTIONS, is_adopted_on
from croncord.state.runs.results import FinishRuns
from tests.support.backend.autonomous_node import AutonomousNode
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN

FILE = "/etc/cron.d/app"


class CronHost:
    """Stands in for the subprocess of n1, and for the member's loop."""

    def __init__(self, backend, root):
        self.backend, self.clock, self.root = backend, backend.clock, root
        self.service = backend.services.get(DiscoveryService)
        self.mode = "adopt"
        self.ahead = timedelta()
        """How far the host's clock is ahead of the cluster's."""
        self.lose = lambda: None
        """Returns "order" or "reply" to lose that part of a move."""
        self.falsify = lambda reply: reply
        self.is_up = self.has_leader = True
        self.is_cut_off = False
        self.node = AutonomousNode(self)
        self.scans = 0
        self.by_cron = Counter()
        """By command and scheduled time."""
        self._minute = self.now().replace(second=0)
        backend.services.get(Hosts).own = self
        self.restart()

    def restart(self):
        self._handover = NodeHandover(self.backend.services, "n1")

    @property
    def is_reachable(self):
        return self.is_up and not self.is_cut_off

    @property
    def is_connected(self):
        return self.is_reachable and self.has_leader

    def release_cause(self, run, *, is_adopted):
        settings = Settings(name="n1", data_dir=self.root, discovery_samples=self.root)
        return why_left_to_host(settings, run, is_adopted=is_adopted)

    def now(self):
        return self.clock.now() + self.ahead

    async def answer(self, data, is_change):
        request = msgspec.msgpack.decode(data, type=Scan | Move)
        machine = Machine("n1", self.mode, self.root, self.now)
        lost = self.lose() if is_change else None
        if not self.is_reachable or lost == "order":
            raise Unreachable("n1 disconnected")
        self.scans += not is_change
        reply = move(machine, request) if is_change else scan(machine, request)
        if lost == "reply":
            raise Unreachable("n1 disconnected")
        return msgspec.msgpack.encode(self.falsify(reply))

    def write(self, text, name=FILE):
        path = self.root / name.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def read(self, name=FILE):
        return (self.root / name.lstrip("/")).read_text()

    async def entries(self, **query):
        query = ops.DiscoveryQuery(**{"node": "n1", "refresh": True, **query})
        await self.clock.advance(0.001)
        return (await self.service.entries(ADMIN, query)).items

    async def states(self):
        return [it.state for it in await self.entries()]

    async def adopt(self, **body):
        request = ops.AdoptionRequest(**(body if "ids" in body else {"node": "n1", **body}))
        return await self.service.adopt(ADMIN, ops.EntryAdoption(body=request))

    async def release(self, **body):
        request = ops.ReleaseRequest(**(body or {"node": "n1"}))
        return await self.service.release(ADMIN, ops.EntryRelease(body=request))

    async def progress(self, planned):
        return (await self.service.progress(ADMIN, ops.MoveRef(request=planned.request))).items

    @property
    def adoptions(self):
        return list(ADOPTIONS.of(self.backend.state).values())

    async def step(self):
        if self._handover.is_due(self.adoptions):
            await self._handover.step([it.key for it in self.adoptions])

    async def wait(self, seconds):
        """Let cron, the scheduler and the member work, second by second."""
        backend = self.backend
        for _ in range(seconds):
            await self.node.follow()
            await self.clock.advance(1)
            self._run_cron()
            backend.down = frozenset() if self.is_reachable else frozenset({"n1"})
            if not self.has_leader:
                continue
            await backend.decide()
            await UnfinishedAdoptions(backend.services).run_once()
            if self.is_reachable:
                await backend.schedule()
                for run in backend.running():
                    await self._run(run)
                await self.step()
                await self.node.follow()  # the times of a delegation that it never got are lost

    async def _run(self, run):
        if run.delegated_to:
            await self.backend.logs.open(LogKey(run.id, 1), started_at=self.clock.now())
        is_adopted = is_adopted_on(self.backend.state, run.node, run.job_id)
        if cause := self.release_cause(run, is_adopted=is_adopted and not run.delegated_to):
            key, now = LogKey(run.id, run.attempt), self.clock.now()
            result = unstarted(key, RunState.KILLED, Reason.PAUSED, now, cause)
            await self.backend.do(FinishRuns(at=now, node=run.node, results=(result,)))
        else:
            await self.backend.finish(run.id, node=run.node)

    async def wait_for_second(self, second):
        await self.wait((second - self.now().second) % 60)

    async def settle(self):
        for _ in range(200):
            if not any(it.is_moving or it.is_stopped for it in self.adoptions):
                return
            await self.wait(1)
        raise AssertionError(f"the moves did not finish: {self.adoptions}")

    def _run_cron(self):
        """Run every line once a minute, at second 1."""
        minute = self.now().replace(second=0, microsecond=0)
        if self.now().second >= 1 and minute > self._minute:
            self._minute = minute
            for line in self.read().splitlines():
                if not line.startswith("#"):
                    self.by_cron[line.split()[-1], minute] += 1

    def owners(self, command, job):
        """Return who ran each minute so far, in order: `cron`, `job`, `missed`, or several."""
        runs, saved = self.backend.runs(job), self.backend.state.job_named(job)
        runs = [it for it in runs if not (it.delegated_to and it.claimed_at)]
        minute, found = self.backend.started_at + timedelta(minutes=1), []
        while minute + timedelta(seconds=30) < self.clock.now():
            states = [it.state for it in runs if it.nominal_time == minute]
            found.append(
                "+".join(
                    ["cron"] * self.by_cron[command, minute]
                    + ["job"] * states.count(RunState.SUCCEEDED)
                    + ["job"] * self.node.started.count(tick_run_id(saved, minute))
                    + ["missed"] * states.count(RunState.MISSED)
                )
            )
            minute += timedelta(minutes=1)
        return found


@asynccontextmanager
async def cron_host(*, is_autonomous=True):
    """Without `is_autonomous`, a run limit makes the jobs of n1 need the cluster."""
    async with planner_backend() as backend:
        node = replace(backend.state.nodes["n1"], level=LEVEL, max_runs=0 if is_autonomous else 999)
        backend.state.nodes["n1"] = node
        backend.started_at = backend.clock.now()
        host = CronHost(backend, backend.path / "host")
        host.is_autonomous = is_autonomous
        host.write("* * * * * root report\n")
        try:
            yield host
        finally:
            await host.node.stop()
