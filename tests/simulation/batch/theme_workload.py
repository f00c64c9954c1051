"""Simulated users who also start runs for dates, pause, declare blackouts and correct inputs."""

import asyncio
import random
from datetime import date

from croncord.features.backfills.service import BackfillService
from croncord.features.calendars.operations import CalendarDefinition
from croncord.features.calendars.service import CalendarService
from croncord.operations import Input
from croncord.operations.cluster import ClusterPause
from croncord.operations.failures import FailuresQuery
from croncord.operations.jobs import JobQuery
from croncord.operations.runs import FlowView, RunView
from tests.simulation.batch.cluster import BatchWorld
from tests.simulation.batch.days import DAY_SECONDS
from tests.simulation.batch.history import DATES, BatchHistory, BatchRequest, Hold
from tests.simulation.batch.jobs import FREEZE, MAINTENANCE
from tests.simulation.batch.themes import Theme
from tests.simulation.batch.workload import BatchUsers
from tests.simulation.workflow.workload import USER, Operation

_LATER = (100 * DAY_SECONDS, 101 * DAY_SECONDS)
"""A calendar cannot be empty."""


class ThemeUsers(BatchUsers):
    def __init__(
        self, world: BatchWorld, history: BatchHistory, rng: random.Random, theme: Theme
    ) -> None:
        super().__init__(world, history, rng)
        self.actions, self._theme = theme.actions, theme

    async def plan_blackouts(self) -> None:
        starts = (self._rng.randint(15, 30), self._rng.randint(68, 90))
        periods = [(it, it + self._rng.choice([8, 15, 35])) for it in starts]
        self._history.blackouts += [
            Hold("", since, until, since, until) for since, until in periods
        ]
        await self._retry(self._save_periods(MAINTENANCE, *periods))
        await self._retry(self._save_periods(FREEZE, _LATER))

    async def read_warnings(self) -> None:
        for name in (it.name for it in self._history.jobs.values() if it.awaited_job):
            query = JobQuery(job=name)
            answer, _ = await self._read(
                lambda it, query=query: it.jobs.checks.warnings(USER, query)
            )
            self._history.warnings[name] = answer.warnings

    async def _workflow(self, run_id: str) -> FlowView:
        view = await super()._workflow(run_id)
        self._history.summaries[view.flow] = view.summary
        return view

    async def read_failures(self) -> None:
        page, _ = await self._read(lambda it: it.failures.list(USER, FailuresQuery(limit=500)))
        self._history.open_failures = [it.run for it in page.items]

    async def _manual(self) -> None:
        name, waits = self._rng.choice(self._theme.started), self._rng.random() < 0.8
        await self._run_for(name, self._rng.choice([*DATES, DATES[1]]), waits=waits)

    async def _several_dates(self) -> None:
        name = self._rng.choice(["extract", "close"])
        await asyncio.gather(*(self._run_for(name, day) for day in DATES))

    async def _run_for(self, name: str, day: date, *, waits: bool = True) -> None:
        request = BatchRequest("manual", name, self._world.time, business_date=day, waits=waits)
        options = {
            "business_date": str(day),
            "wait_for": waits,
            "idempotency_key": f"key-{next(self._numbers)}",
        }
        await self._follow(request, lambda it: it.jobs.run(USER, name, **options))

    async def _backfill(self) -> None:
        name = self._rng.choice(self._theme.backfilled)
        first_day, seconds = self._rng.choice(self._theme.backfill_periods)
        since = first_day * DAY_SECONDS + self._rng.choice([0, 30])
        options = {
            "since": self._world.instant(since),
            "until": self._world.instant(since + seconds),
            "fire_dependents": True,
            "idempotency_key": f"key-{next(self._numbers)}",
        }
        await self._submit(
            BatchRequest("backfill", name, self._world.time),
            lambda it: it.get(BackfillService).start(USER, name, **options),
        )

    async def _correct_input(self) -> None:
        """Send the file of a queued run again, or repeat a job upstream of it."""
        for run in self._one_of(await self._next_queued_runs()):
            job = self._history.jobs[run.job]
            if job.awaited_job:
                name = self._rng.choice(self._history.with_upstream(job.awaited_job)).name
                await self._run_for(name, date.fromisoformat(run.business_date))
            else:
                path = job.awaited_file.format(date=run.business_date)
                self._world.send_again(run.wait.node, path, self._rng.choice([0, 0, 8]))

    async def _next_queued_runs(self) -> list[RunView]:
        """Return runs that wait only for a lock, as soon as there are any."""
        for _ in range(8):
            await asyncio.sleep(1)
            runs = [it for it in await self._runs("pending") if it.wait and it.wait.end == "met"]
            if queued := [it for it in runs if self._history.jobs[it.job].locks]:
                return queued
        return []

    async def _repair(self) -> None:
        await self._resume_one_of([it for it in await self._runs("failed") if it.group])

    async def _hold(self) -> None:
        name = "" if self._rng.random() < 0.25 else self._rng.choice(list(self._history.jobs))
        await self._keep(
            self._history.pauses,
            name,
            lambda it: (
                it.jobs.pause(USER, name) if name else it.cluster.pause(USER, ClusterPause())
            ),
            lambda it: it.jobs.resume(USER, name) if name else it.cluster.resume(USER, Input()),
        )

    async def _freeze(self) -> None:
        begin, end = (
            self._save_periods(FREEZE, (0, DAY_SECONDS)),
            self._save_periods(FREEZE, _LATER),
        )
        self._history.requests.append(BatchRequest("freeze", "", self._world.time))
        await self._keep(self._history.blackouts, "", begin, end)

    async def _keep(self, holds: list[Hold], name: str, begin: Operation, end: Operation) -> None:
        """Keep a pause or blackout for a while, at times for longer than the misfire window."""
        if any(it.job == name and it.began <= self._world.time <= it.ended for it in holds):
            return
        hold = Hold(name, self._world.time)
        holds.append(hold)
        await self._retry(begin)
        hold.confirmed = self._world.time
        await asyncio.sleep(35 if self._rng.random() < 0.08 else self._rng.uniform(2, 10))
        hold.lifted = self._world.time
        await self._retry(end)
        hold.ended = self._world.time

    def _save_periods(self, calendar: str, *periods: tuple[float, float]) -> Operation:
        body = {"periods": [{"start": self._format(a), "end": self._format(b)} for a, b in periods]}
        request = CalendarDefinition(calendar=calendar, body=body)
        return lambda it: it.get(CalendarService).put(USER, request)
