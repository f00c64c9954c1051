"""Simulated users: they call the real services at random and record what they are shown."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from datetime import datetime
from itertools import count
from typing import Any

from croncord.errors import Conflict, Invalid, NoLeader, NotFound, NotReady, OutcomeUnknown
from croncord.features.backfills.service import BackfillService
from croncord.features.notifications.operations import ChannelDefinition
from croncord.features.notifications.service import NotificationService
from croncord.features.webhooks.service import WebhookService
from croncord.operations import Input
from croncord.operations.cluster import ClusterPause
from croncord.operations.jobs import JobsQuery
from croncord.operations.runs import FlowPart, FlowView, RunKill, RunsQuery, RunView
from croncord.service import Caller, Services
from croncord.service.auth.users import NODES_TOKEN
from croncord.service.runs.views import with_outcome
from croncord.service.state_client import ReadNote, read_note
from croncord.text.timestamps import iso_utc
from tests.simulation.cluster.descriptions import EPOCH, seconds
from tests.simulation.workflow.cluster import ServiceWorld
from tests.simulation.workflow.history import PARAMETER, History, Pause, Request, RunRecord, Status
from tests.simulation.workflow.jobs import DAY_SECONDS, api_fields

USER = Caller(f"token:{NODES_TOKEN}", "admin", "127.0.0.1")
ACTIONS = {
    "manual": 4,
    "webhook": 4,
    "delayed": 2,
    "reuse_key": 3,
    "backfill": 2,
    "rerun": 4,
    "resume": 5,
    "cancel": 1,
    "pause": 2,
}
"""The relative frequency of each action."""
_POLL_SECONDS = 2.0
_TRIES = 300
_UNAVAILABLE = (NoLeader, NotReady, OutcomeUnknown, NotFound)
"""Nothing is ever deleted, so NotFound comes from a node that has not caught up."""
_REFUSED = (Conflict, Invalid)
_ACTIVE = ("pending", "running")
_MIDNIGHT = seconds(EPOCH.replace(hour=0, minute=0, second=0))

Operation = Callable[[Services], Awaitable[Any]]


def parse_time(text: str) -> float:
    """Return a time of the API in seconds since the start of the simulation."""
    return seconds(datetime.fromisoformat(text))


class Users:
    """The users of one simulated cluster."""

    actions = ACTIONS

    def __init__(self, world: ServiceWorld, history: History, rng: random.Random) -> None:
        self._world = world
        self._history = history
        self._rng = rng
        self._numbers = count(1)
        self._first_jobs = [job.name for job in history.jobs.values() if job.name.endswith("0")]
        self._webhooks: dict[str, tuple[str, str]] = {}
        """The job ID and key of each job's webhook."""
        self._backfilled_since = _MIDNIGHT

    async def create_channel(self) -> None:
        """Send the default kinds of notifications to one channel."""
        channel = {"kind": "command", "command": "page"}
        await self._retry(
            lambda it: it.get(NotificationService).put_channel(
                USER, ChannelDefinition(channel="ops", body=channel)
            )
        )
        await self._retry(
            lambda it: it.get(NotificationService).put_settings(USER, {"channels": ["ops"]})
        )

    async def create_jobs(self, schedules_end: float) -> None:
        """Create the jobs, and a webhook for the first job of each workflow."""
        for job in self._history.jobs.values():
            fields = api_fields(job, self._format(schedules_end))
            await self._world.call(lambda it, fields=fields: it.jobs.create(USER, fields))
        for name in self._first_jobs:
            webhook = await self._world.call(
                lambda it, name=name: it.get(WebhookService).create(USER, name, {"name": "ci"}, "")
            )
            job_id, key = webhook.url.split("/")[-2:]
            self._webhooks[name] = job_id, key

    async def act(self) -> None:
        """Perform one random action, and wait for its result."""
        action = self._rng.choices(list(self.actions), list(self.actions.values()))[0]
        await getattr(self, f"_{action}")()

    # Requests

    async def _manual(self) -> None:
        names = self._first_jobs if self._rng.random() < 0.7 else list(self._history.jobs)
        await self._start(self._new_request("manual", self._rng.choice(names)))

    async def _webhook(self) -> None:
        await self._start(self._new_request("webhook", self._rng.choice(self._first_jobs)))

    async def _delayed(self) -> None:
        """Ask for two runs of a job at the same time."""
        name, time = self._rng.choice(self._first_jobs), int(self._world.time) + 10.5
        requests = [self._new_request("delayed", name, times=(time,)) for _ in range(2)]
        await asyncio.gather(*map(self._start, requests))

    async def _reuse_key(self) -> None:
        """Send an earlier idempotency key again, with the same value or with another."""
        earlier = [it for it in self._history.requests if it.kind in ("manual", "webhook")]
        if earlier:
            first = self._rng.choice(earlier)
            request = self._new_request(first.kind, first.job)
            request.key = first.key
            if self._rng.random() < 0.3:
                request.value = first.value
            await self._start(request)

    def _new_request(self, kind: str, job: str, **fields) -> Request:
        number = next(self._numbers)
        if self._history.jobs[job].has_parameter:
            fields["value"] = f"ticket-{number}"
        return Request(kind, job, self._world.time, key=f"key-{number}", **fields)

    async def _start(self, request: Request) -> None:
        has_parameter = self._history.jobs[request.job].has_parameter
        options = {
            "parameters": {PARAMETER: request.value} if has_parameter else {},
            "idempotency_key": request.key,
        }
        if request.kind == "webhook":
            job_id, key = self._webhooks[request.job]
            started = await self._submit(request, lambda it: _post(it, job_id, key, options))
            if started is not None:
                request.run_id = started.run_id
                of = self._rng.choice(["webhook", "webhook", "workflow"])
                await self._wait(of, request, lambda it: _reply(it, job_id, started, of))
            return
        at = self._format(request.times[0]) if request.times else ""
        run = await self._submit(
            request, lambda it: it.jobs.run(USER, request.job, at=at, **options)
        )
        if run is not None:
            request.run_id = run.id
            await self._wait("wait", request, lambda it: wait_result(it, run.id))

    async def _backfill(self) -> None:
        """Backfill some days that no other backfill covers."""
        name = next(
            job.name for job in self._history.jobs.values() if job.period_seconds == DAY_SECONDS
        )
        days, until = self._rng.randint(2, 4), self._backfilled_since
        since = self._backfilled_since = until - days * DAY_SECONDS
        request = Request(
            "backfill",
            name,
            self._world.time,
            key=f"key-{next(self._numbers)}",
            times=tuple(since + day * DAY_SECONDS for day in range(days)),
            dependents=self._rng.random() < 0.85,
        )
        options = {
            "since": self._world.instant(since),
            "until": self._world.instant(until),
            "max_parallel": self._rng.randint(1, 3),
            "fire_dependents": request.dependents,
            "idempotency_key": request.key,
        }
        await self._submit(request, lambda it: it.get(BackfillService).start(USER, name, **options))

    async def _rerun(self) -> None:
        steps = await self._steps_of_a_workflow(self._rng.choice(["succeeded", "failed"]))
        runs = [step.runs[0] for step in steps if step.state in ("succeeded", "failed")]
        if runs := [run for run in runs if run.state in ("succeeded", "failed")]:
            run = self._rng.choice(runs)
            request = Request("rerun", run.job, self._world.time, subject=run.id)
            # A rerun has no idempotency key, so it is not sent twice.
            answer = await self._submit(request, lambda it: it.reruns.rerun(USER, run.id), tries=1)
            request.run_id = answer.id if answer else ""

    async def _resume(self) -> None:
        for step in await self._steps_of_a_workflow("failed"):
            for run_id in step.go_on_from:
                request = Request("resume", step.job, self._world.time, subject=run_id)
                answer = await self._submit(
                    request, lambda it, run_id=run_id: it.reruns.resume(USER, run_id)
                )
                request.run_id = answer.id if answer else ""

    async def _steps_of_a_workflow(self, state: str) -> list[FlowPart]:
        """Return the steps of a workflow run in which a run recently ended in that state."""
        page = await self._retry(lambda it: it.runs.list(USER, RunsQuery(state=(state,), limit=12)))
        runs = [run for run in page.items if run.job[-1].isdigit()]
        return (await self._workflow(self._rng.choice(runs).id)).parts if runs else []

    async def _cancel(self) -> None:
        state = self._rng.choice(_ACTIVE)
        page = await self._retry(lambda it: it.runs.list(USER, RunsQuery(state=(state,), limit=10)))
        if page.items:
            run = self._rng.choice(page.items)
            request = Request("cancel", run.job, self._world.time, subject=run.id)
            await self._submit(request, lambda it: it.runs.kill(USER, RunKill(run=run.id)))

    async def _pause(self) -> None:
        name = "" if self._rng.random() < 0.3 else self._rng.choice(list(self._history.jobs))
        pause = Pause(name, self._world.time)
        self._history.pauses.append(pause)
        await self._retry(
            lambda it: it.jobs.pause(USER, name) if name else it.cluster.pause(USER, ClusterPause())
        )
        await asyncio.sleep(self._rng.uniform(2, 10))
        await self._retry(
            lambda it: it.jobs.resume(USER, name) if name else it.cluster.resume(USER, Input())
        )
        pause.ended = self._world.time

    async def _submit(self, request: Request, operation: Operation, tries: int = _TRIES) -> Any:
        """Send a request until it is answered; return the answer, or None if there is none."""
        self._history.requests.append(request)
        answer, is_first = None, True
        for _ in range(tries):
            try:
                answer = await self._world.call(operation)
            except _UNAVAILABLE:
                is_first = False
                await asyncio.sleep(1)
                continue
            except _REFUSED:
                request.result = "refused" if is_first else "unknown"
            else:
                request.result = "accepted"
            break
        request.answered = self._world.time
        return answer

    async def _retry(self, operation: Operation) -> Any:
        for _ in range(_TRIES):
            try:
                return await self._world.call(operation)
            except _UNAVAILABLE:
                await asyncio.sleep(1)
        return await self._world.call(operation)

    # Statuses

    async def _read(self, operation: Operation) -> tuple[Any, float]:
        """Return an answer that is not marked as possibly outdated, and when it was asked for."""

        async def current(services: Services) -> tuple[Any, float]:
            note, asked = ReadNote(), self._world.time
            read_note.set(note)
            answer = await operation(services)
            if note.own_copy:
                raise NoLeader("the answer may be outdated")
            return answer, asked

        return await self._retry(current)

    def _record(self, of: str, run_id: str, state: str, asked: float, request=None) -> None:
        self._history.statuses.append(Status(of, run_id, state, asked, self._world.time, request))

    async def _wait(self, of: str, request: Request, operation: Operation) -> None:
        """Wait for the result of a request, and then for its workflow run."""
        state = "pending"
        while state in _ACTIVE:
            await asyncio.sleep(_POLL_SECONDS)
            state, asked = await self._read(operation)
        self._record(of, request.run_id, state, asked, request)
        while (await self._workflow(request.run_id)).state == "running":
            await asyncio.sleep(_POLL_SECONDS)

    async def _workflow(self, run_id: str) -> FlowView:
        view, asked = await self._read(lambda it: it.flows.get(USER, run_id))
        state = "succeeded" if view.state == "succeeded" else view.outcome
        self._record("workflow", run_id, state, asked)
        return view

    async def watch_jobs(self) -> None:
        """Record the state of all jobs until canceled."""
        while True:
            page, asked = await self._read(lambda it: it.jobs.list(USER, JobsQuery()))
            for job in page.items:
                if job.last_run is not None:
                    self._record("job", job.last_run.id, job.state, asked)
            await asyncio.sleep(_POLL_SECONDS)

    async def read_run_history(self) -> None:
        """Record all runs, and the state of each workflow run."""
        cursor = ""
        while cursor is not None:
            page, _ = await self._read(
                lambda it, cursor=cursor: it.runs.list(USER, RunsQuery(limit=500, cursor=cursor))
            )
            self._history.runs |= {run.id: self._run_record(run) for run in page.items}
            cursor = page.next_cursor
        for workflow in dict.fromkeys(run.workflow for run in self._history.runs.values()):
            await self._workflow(workflow)

    def _run_record(self, run: RunView) -> RunRecord:
        states = {run.state, *(attempt.state for attempt in run.attempts)}
        return RunRecord(
            id=run.id,
            job=run.job,
            workflow=run.flow,
            target=run.target,
            trigger=run.trigger,
            nominal_time=parse_time(run.nominal_time),
            state=run.state,
            reason=run.reason,
            attempt=run.attempt,
            ended=run.finished_at and parse_time(run.finished_at),
            was_lost="lost" in states or run.lost_at is not None,
        )

    def _format(self, time: float) -> str:
        return iso_utc(self._world.instant(time))


async def _post(services: Services, job_id: str, key: str, options: dict):
    webhook = await services.get(WebhookService).webhook(job_id, key, USER.address)
    return await services.get(WebhookService).start(
        webhook, USER.address, environment={}, files={}, **options
    )


async def _reply(services: Services, job_id: str, started, of: str) -> str:
    reply = await services.get(WebhookService).outcome(
        job_id, started, USER.address, "", workflow=of == "workflow"
    )
    return str(reply.state)


async def wait_result(services: Services, run_id: str) -> str:
    """Return the state that decides the exit code of `job run --wait`."""
    run = await services.runs.get(USER, run_id)
    return str(with_outcome(run, services.flows.group(run_id), {}).outcome.state)
