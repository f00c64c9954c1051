"""Walks every cell of the manual's table of triggers and gates: each is tried through the services."""

from datetime import timedelta

import pytest

from croncord.domain.runs.gates import Source, source_of
from croncord.domain.runs.lifecycle import Reason, RunState
from croncord.errors import Conflict
from croncord.features.backfills.service import BackfillService
from croncord.features.webhooks.service import WebhookService
from croncord.operations.cluster import ClusterPause
from croncord.state.runs.results import ConcludeRuns, Conclusion
from tests import ROOT
from tests.support.backend.planner import planner_backend
from tests.support.backend.services import ADMIN
from tests.support.builders import NOON

pytestmark = pytest.mark.heavy

MANUAL = ROOT / "docs/reference/gates.md"
DUE = NOON + timedelta(minutes=10)
DAILY = f"{DUE.minute} {DUE.hour} * * *"


def read_table():
    lines = [line for line in MANUAL.read_text().splitlines() if line.startswith("|")]
    head, _, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines)
    return {row[0]: dict(zip(head[1:], row[1:], strict=True)) for row in rows}


TABLE = read_table()


class Trial:
    """The job `job`, and one way to trigger it. `prepare` comes before the gate closes, `fire` after."""

    source = Source.MANUAL
    fields = {}  # noqa: RUF012

    def __init__(self, backend):
        self.backend, self.services = backend, backend.services

    async def prepare(self):
        pass

    async def fire(self):
        await self.backend.run("job")

    async def wait_until(self, moment):
        await self.backend.clock.advance((moment - self.backend.clock.now()).total_seconds())


class Schedule(Trial):
    source, fields = Source.SCHEDULE, {"schedule": DAILY}

    async def fire(self):
        await self.wait_until(DUE)


class CatchUp(Schedule):
    source = Source.CATCH_UP

    async def fire(self):
        await self.wait_until(DUE + timedelta(minutes=1))


class EveryNode(Schedule):
    source = Source.EVERY_NODE
    fields = {"schedule": DAILY, "target": {"every_node": True, "nodes": ["n2"]}}  # noqa: RUF012


class ManualWithInputs(Trial):
    async def fire(self):
        await self.backend.run("job", environment={"CUSTOMER": "7"})


class Delayed(Trial):
    source = Source.DELAYED

    async def prepare(self):
        await self.backend.add_user("ada", "admin")
        self.run_id = (await self.backend.run("job", at=DUE.isoformat())).id

    async def fire(self):
        await self.wait_until(DUE)


class Webhook(Trial):
    source, options, environment = Source.WEBHOOK, {}, {}

    async def fire(self):
        await self.backend.add_user("ada", "admin")
        webhooks = self.services.get(WebhookService)
        made = await webhooks.create(ADMIN, "job", {"name": "ci", **self.options}, "")
        webhook = await webhooks.webhook(*made.url.split("/")[-2:], "127.0.0.1")
        inputs = {"parameters": {}, "files": {}, "idempotency_key": ""}
        await webhooks.start(webhook, "127.0.0.1", environment=self.environment, **inputs)


class WebhookWithInputs(Webhook):
    fields, environment = {"parameters": [{"name": "STAGE"}]}, {"STAGE": "prod"}


class PausableWebhook(Webhook):
    source, options = Source.PAUSABLE_WEBHOOK, {"respect_pauses": True}


class Dependency(Trial):
    source, fields = Source.DEPENDENCY, {"after": [{"job": "upstream"}]}

    async def fire(self):
        await self.backend.start("upstream")
        await self.backend.end("upstream")


class DependencyOfSchedule(Dependency):
    async def fire(self):
        await self.services.jobs.patch(ADMIN, "upstream", {"schedule": DAILY})
        await self.wait_until(DUE)
        await self.backend.schedule()
        await self.backend.end("upstream")


class Backfill(Trial):
    source, fields, first = Source.BACKFILL, {"schedule": DAILY}, "job"

    async def fire(self):
        period = {"since": NOON - timedelta(days=1), "until": NOON}
        await self.services.get(BackfillService).start(
            ADMIN, self.first, **period, fire_dependents=True
        )


class BackfillStep(Backfill):
    source, fields, first = Source.BACKFILL_STEP, Dependency.fields, "upstream"

    async def fire(self):
        await self.services.jobs.patch(ADMIN, "upstream", {"schedule": DAILY})
        await super().fire()
        await self.backend.schedule()
        await self.backend.end("upstream")


class Rerun(Trial):
    source, ended = Source.RERUN, "succeeded"

    async def prepare(self):
        self.earlier = await self.backend.start("job")
        await self.backend.end("job", self.ended)

    async def fire(self):
        await self.services.reruns.rerun(ADMIN, self.earlier)


class RerunFromStep(Rerun):
    ended = "failed"

    async def fire(self):
        await self.services.reruns.resume(ADMIN, self.earlier)


TRIGGERS = {
    "Schedule": Schedule,
    "Catch-up": CatchUp,
    "Every node, scheduled": EveryNode,
    "Manual": Trial,
    "Manual with inputs": ManualWithInputs,
    "Delayed": Delayed,
    "Webhook": Webhook,
    "Webhook with inputs": WebhookWithInputs,
    "Webhook with `respect_pauses`": PausableWebhook,
    "Dependency": Dependency,
    "Backfill": Backfill,
    "Dependency in a backfill": BackfillStep,
    "Rerun": Rerun,
    "Rerun from a step, or of a group": RerunFromStep,
}


async def trigger(backend, kind, close_gate=None, *, early=None, **fields):
    """Return the run that the trigger created, None if it created none, or "refused"."""
    trial = kind(backend)
    await backend.job("upstream")
    await backend.job("job", **kind.fields, **fields)
    if early and kind is Delayed:  # these settings count at the time of the request
        await backend.services.jobs.patch(ADMIN, "job", early)
    await trial.prepare()
    await backend.wait(1)
    if early:
        await backend.services.jobs.patch(ADMIN, "job", early)
    if close_gate:
        await close_gate(backend)
    await backend.wait(1)
    known = {run.id for run in backend.runs("job") if not run.is_later}
    try:
        await trial.fire()
    except Conflict:
        return "refused"
    await backend.schedule()
    created = [run for run in backend.runs("job") if run.id not in known]
    assert len(created) <= 1
    if created and created[0].is_open:
        assert source_of(created[0]) is kind.source
    return next(iter(created), None)


def fate(run, reason):
    if run is None or run == "refused":
        return run or "not due"
    if run.state is RunState.SKIPPED:
        assert run.reason is reason
        return "skipped"
    return {RunState.RUNNING: "starts", RunState.PENDING: "waits"}[run.state]


async def job_paused(backend, kind):
    run = await trigger(backend, kind, lambda it: it.services.jobs.pause(ADMIN, "job"))
    return fate(run, Reason.PAUSED)


async def cluster_paused(backend, kind):
    run = await trigger(backend, kind, lambda it: it.services.cluster.pause(ADMIN, ClusterPause()))
    return fate(run, Reason.CLUSTER_PAUSED)


async def calendar(backend, kind):
    await backend.put_calendar("freeze", {"dates": ["2020-01-01/2035-12-31"]})
    run = await trigger(backend, kind, calendars=["freeze"])
    result = fate(run, Reason.CALENDAR)
    assert result != "skipped" or "freeze" in run.detail
    return result


async def after_end(backend, kind):
    run = await trigger(backend, kind, early={"end_at": NOON.isoformat()})
    return fate(run, Reason.OUTSIDE_DATES)


async def waits_and_then_starts(backend, run, blocker, reason):
    result = fate(run, reason)
    if result == "waits":
        await backend.end(blocker)
        assert backend.state.open_runs[run.id].state is RunState.RUNNING
    return result


async def overlap(backend, kind):
    run = await trigger(backend, kind, lambda it: it.start("job"))
    return await waits_and_then_starts(backend, run, "job", Reason.OVERLAP)


async def hold_lock(backend):
    await backend.job("holder", locks=["db"])
    await backend.start("holder")


async def lock_held(backend, kind):
    run = await trigger(backend, kind, hold_lock, locks=["db"])
    return await waits_and_then_starts(backend, run, "holder", Reason.LOCK_HELD)


async def approval(backend, kind):
    run = await trigger(backend, kind, early={"approver": "operator"})
    if run == "refused":
        return run
    if kind is not Dependency:
        return "required" if run.awaits_approval else "no"
    waits = [run.awaits_approval]
    for is_always in (False, True):
        async with planner_backend() as other:
            settings = {"approver": "operator", "approve_in_workflow": is_always}
            step = await trigger(other, DependencyOfSchedule, early=settings)
            waits.append(step.awaits_approval)
    return "conditional" if waits == [True, False, True] else waits


async def wait_for(backend, kind):
    await backend.job("load")
    run = await trigger(backend, kind, early={"wait_for": [{"job": "load"}]})
    await backend.start("load", business_date=str(run.business_date))
    return await waits_and_then_starts(backend, run, "load", Reason.WAIT_EXPIRED)


async def rollout(backend, kind):
    trial, fields = kind(backend), {"target": {"every_node": True}, "rollout": {"first": 1}}
    await backend.job("upstream")
    await backend.job("job", **kind.fields | fields)
    await trial.prepare()
    await backend.end_all()
    await trial.fire()
    await backend.schedule()
    active = sorted(run.state for run in backend.runs("job") if run.is_open)
    return {"pending pending running": "paced", "running": "one run"}[" ".join(active)]


async def deadline(backend, kind):
    async def report_earlier_runs(it):
        await it.clock.advance(30)
        await it.raise_alarms()

    await trigger(backend, kind, report_earlier_runs, must_end_by="5s")
    before = len(backend.notifications("job")) if kind in (Rerun, RerunFromStep) else 0
    await backend.wait(30)
    await backend.raise_alarms()
    return "yes" if any(it.must_end_by for it in backend.notifications("job")[before:]) else "no"


async def alert_if_dropped(backend, kind):
    """Drop a run that waits for a lock: first for a passing cause, then for a lasting one."""
    async with planner_backend() as other:
        for place, reason, answer in (
            (backend, Reason.QUEUE_FULL, "always"),
            (other, Reason.LOCK_HELD, "if persistent"),
        ):
            run = await trigger(place, kind, hold_lock, locks=["db"])
            dropped = Conclusion(run_id=run.id, attempt=1, state=RunState.SKIPPED, reason=reason)
            now, term = place.clock.now(), place.state.term
            await place.do(ConcludeRuns(at=now, term=term, conclusions=(dropped,)))
            if any(it.run_id == run.id for it in place.notifications("job")):
                return answer
    return "never"


GATES = {
    "Job paused": job_paused,
    "Cluster paused": cluster_paused,
    "Calendar blocks": calendar,
    "After `end_at`": after_end,
    "Overlap": overlap,
    "Lock held": lock_held,
    "Approval": approval,
    "`wait_for`": wait_for,
    "`rollout`": rollout,
    "Deadline": deadline,
    "Alert if dropped": alert_if_dropped,
}


def test_the_manual_lists_every_trigger_and_gate():
    assert list(TABLE) == list(TRIGGERS)
    assert {kind.source for kind in TRIGGERS.values()} == set(Source)
    assert all(list(row) == list(GATES) for row in TABLE.values())


@pytest.mark.parametrize("gate", GATES)
@pytest.mark.parametrize("row", TRIGGERS)
async def test_each_cell_of_the_table_is_true(row, gate):
    async with planner_backend() as backend:
        assert await GATES[gate](backend, TRIGGERS[row]) == TABLE[row][gate]
