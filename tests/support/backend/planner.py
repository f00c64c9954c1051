"""The services with a planner and a manual clock: a test decides when runs start and how they end."""

from contextlib import asynccontextmanager

from croncord.domain.runs.lifecycle import RunState
from croncord.features.notifications.alerts.missed_runs import Expectations
from croncord.features.notifications.alerts.sla import Deadlines
from croncord.features.notifications.notifier import alarms
from croncord.features.notifications.operations import ChannelDefinition
from croncord.features.waiting.history import ResultSearch
from croncord.protocol.ports import LogKey, RunFilter
from croncord.scheduler.planner import plan
from croncord.scheduler.planner_input import PlannerInput, PlannerTimeouts
from croncord.state.runs.claims import Claim, ClaimRuns
from tests.support.backend.services import ADMIN, Backend, fast_directory
from tests.support.builders import NOON, running_scripts
from tests.support.manual_clock import ManualClock


class PlannerBackend(Backend):
    """Three nodes, and a notification channel for all jobs."""

    down = frozenset()
    """The nodes that the leader does not hear from."""

    @property
    def state(self):
        return self.replica.state

    async def decide(self):
        """Let the leader decide everything that it can."""
        while commands := plan(self.state, self.facts(), PlannerTimeouts()).commands:
            for command in commands:
                await self.do(command)
            if self.state.waits.for_jobs:
                await ResultSearch(self.replica, self.clock, self.run_history).run_once()

    async def schedule(self):
        """Let the leader decide everything that it can, and the nodes claim what is due."""
        await self.decide()
        now = self.clock.now()
        for run in [*self.state.open_runs.values()]:
            if run.state is RunState.PENDING and run.node and run.due_at <= now:
                claims = (Claim(run_id=run.id, attempt=run.attempt),)
                await self.do(ClaimRuns(at=now, node=run.node, claims=claims))
                await self.logs.open(LogKey(run.id, run.attempt), started_at=now)
        self.state.check()

    def facts(self):
        silent_seconds = {name: 60.0 if name in self.down else 0.0 for name in self.state.nodes}
        now, term = self.clock.now(), self.state.term
        return PlannerInput(
            now=now,
            term=term,
            leader=min({"n1", "n2", "n3"} - self.down),
            silent_seconds=silent_seconds,
            off_periods=dict.fromkeys(self.state.nodes, ((0, 1),)),
            scripts=running_scripts(self.state, now),
        )

    async def wait(self, seconds):
        await self.clock.advance(seconds)
        await self.schedule()

    async def raise_alarms(self):
        now, term = self.clock.now(), self.state.term
        if command := alarms(self.state, now, Expectations(), Deadlines(), term=term, by="node:n1"):
            await self.do(command)

    async def start(self, name, **fields):
        """Start a job manually, a second after the last event; returns the run's id."""
        await self.clock.advance(1)
        run = await self.run(name, **fields)
        await self.schedule()
        return run.id

    def runs(self, name):
        """Return all runs of a job, oldest first."""
        job_id = self.state.job_named(name).id
        finished = self.run_history.page(RunFilter(job_ids=frozenset({job_id})), limit=10_000)
        found = {run.id: run for run in (*finished, *self.state.runs_of_job(job_id))}
        return sorted(found.values(), key=lambda run: (run.decided_at, run.id))

    def running(self, name=None):
        runs = sorted(self.state.open_runs.values(), key=lambda run: (run.decided_at, run.target))
        return [it for it in runs if it.state is RunState.RUNNING and name in (None, it.job)]

    async def end(self, name, state="succeeded", *, on="", **fields):
        """End the oldest running run of a job, optionally the one for a node; returns it."""
        run = next(it for it in self.running(name) if on in ("", it.target))
        await self.clock.advance(0.25)
        await self.finish(run.id, state, attempt=run.attempt, node=run.node, **fields)
        await self.schedule()
        return run

    async def end_all(self):
        """Let every run succeed until none is left; returns them in that order."""
        ended = []
        while running := self.running():
            ended.append(await self.end(running[0].job, on=running[0].target))
        return ended

    async def outcome(self, run_id):
        flow = await self.services.flows.get(ADMIN, run_id)
        return flow.outcome, flow.summary

    def notifications(self, name):
        notifications = (delivery.notice for delivery in self.state.deliveries.values())
        return [notification for notification in notifications if notification.job == name]


@asynccontextmanager
async def planner_backend():
    with fast_directory() as path:
        backend = await PlannerBackend.open(path, clock=ManualClock(NOON), nodes=("n1", "n2", "n3"))
        try:
            channel = {"kind": "webhook", "url": "http://127.0.0.1:9/hook"}
            await backend.notification_service.put_channel(
                ADMIN, ChannelDefinition(channel="ops", body=channel)
            )
            await backend.notification_service.put_settings(ADMIN, {"channels": ["ops"]})
            yield backend
        finally:
            await backend.close()
