"""Notifiers of several nodes over one state, with a clock moved by hand and a sink that can fail."""

import asyncio
from contextlib import asynccontextmanager

import msgspec

from croncord.domain.model import JobSpec
from croncord.domain.notifications.model import Channel, NotifySettings
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.record import run_id
from croncord.features.notifications.channels.webhook import DeliveryError, Receipt
from croncord.features.notifications.notifier import Notifier
from croncord.state.cluster.nodes import PutNode
from croncord.state.jobs import PutJob
from croncord.state.notifications.channels import PutChannel, SetNotifySettings
from croncord.state.runs.claims import Claim, ClaimRuns
from croncord.state.runs.manual import TriggerRun
from croncord.state.runs.results import FinishRuns, RunResult
from croncord.state.runs.scheduling import Assignment, AssignRuns
from tests.support.backend.solo_replica import SoloReplica
from tests.support.builders import NOON, node
from tests.support.manual_clock import ManualClock


class Seat:
    """The replica as one of several nodes sees it: who leads and who sees a majority is said here."""

    def __init__(self, replica, name):
        self.replica = replica
        self.name = name
        self.leads = False
        self.has_quorum = True
        self.refusal = ""
        self._listeners = []

    def __getattr__(self, name):
        return getattr(self.replica, name)

    def status(self):
        return msgspec.structs.replace(
            self.replica.status(),
            name=self.name,
            role="leader" if self.leads else "follower",
            has_quorum=self.has_quorum,
            refusal=self.refusal,
            members=("n1", "n2", "n3"),
        )

    def on_status_change(self, listener):
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    def lead(self, leads):
        self.leads = leads
        for listener in self._listeners:
            listener(self.status())


class Sink:
    """Takes notices, unless it is down or slow."""

    def __init__(self):
        self.taken = []
        self.calls = 0
        self.fault = None
        self.slow = None

    async def send(self, _state, channel, delivery, _on_sent):
        self.calls += 1
        if self.slow is not None:
            await self.slow
        fault = self.fault(delivery) if callable(self.fault) else self.fault
        if fault is not None:
            raise fault
        self.taken.append((channel.name, delivery.notice.kind, delivery.id))
        return Receipt("200 ok")

    def kinds(self):
        return [kind for _, kind, _ in self.taken]


DOWN = DeliveryError("nobody there", reached=False)
REFUSED = DeliveryError("answered 400", reached=True)
HURRIED = DeliveryError("answered 429", reached=False, wait_seconds=5)


class NotifierHarness:
    """A state, a clock moved by hand, and the notifiers of some nodes."""

    def __init__(self, replica):
        self.replica = replica
        self.clock = ManualClock(NOON)
        self.sink = Sink()
        self.seats = {}
        self.tasks = {}

    @property
    def state(self):
        return self.replica.state

    async def do(self, command):
        outcome = await self.replica.propose(command)
        assert outcome.refusal is None, outcome.refusal
        return outcome.value

    def join(self, name, *, leads=False):
        seat = Seat(self.replica, name)
        seat.leads = leads
        notifier = Notifier(name=name, replica=seat, clock=self.clock, send=self.sink.send)
        self.seats[name] = seat
        self.tasks[name] = asyncio.create_task(notifier.run())
        return seat

    async def kill(self, name):
        self.tasks[name].cancel()
        await asyncio.gather(self.tasks[name], return_exceptions=True)

    async def settle(self):
        for _ in range(200):
            await asyncio.sleep(0)

    async def passes(self, seconds, *, step=1):
        for _ in range(round(seconds / step)):
            await self.clock.advance(step)
            await self.settle()

    async def channel(self, name, kind="webhook", style="events"):
        channel = Channel(
            name=name, kind=kind, style=style, shown="", updated_at=NOON, updated_by="user:ada"
        )
        await self.do(PutChannel(at=NOON, channel=channel))

    async def job(self, name, **fields):
        spec = JobSpec(name=name, script="true\n", **fields)
        at = self.clock.now()
        await self.do(PutJob(at=at, job_id=f"id-{name}", spec=spec, next_due=None))

    async def starts(self, name):
        at, job = self.clock.now(), f"id-{name}"
        run = run_id(job, at, str(self.state.fence))
        await self.do(TriggerRun(at=at, job_id=job, run_id=run))
        assigned = (Assignment(run_id=run, attempt=1, node="n1"),)
        await self.do(AssignRuns(at=at, term=self.state.term, assignments=assigned))
        claims = (Claim(run_id=run, attempt=1),)
        await self.do(ClaimRuns(at=at, node="n1", claims=claims))
        return run

    async def ends(self, run, state="failed"):
        at = self.clock.now()
        result = RunResult(run_id=run, attempt=1, state=RunState(state), finished_at=at)
        await self.do(FinishRuns(at=at, node="n1", results=(result,)))

    async def fails(self, name="job"):
        await self.ends(await self.starts(name))


@asynccontextmanager
async def open_harness():
    replica = SoloReplica("n1")
    await replica.start()
    harness = NotifierHarness(replica)
    await harness.do(PutNode(at=NOON, node=node("n1")))
    await harness.channel("ops")
    await harness.do(SetNotifySettings(at=NOON, settings=NotifySettings(channels=("ops",))))
    await harness.job("job")
    try:
        yield harness
    finally:
        for name in harness.tasks:
            await harness.kill(name)
        await replica.stop()
