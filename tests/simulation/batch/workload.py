"""Simulated users of batch jobs."""

from contextlib import suppress
from datetime import date

from croncord.errors import Conflict, VersionChanged
from croncord.features.calendars.operations import CalendarDefinition
from croncord.features.calendars.service import CalendarService
from croncord.features.waiting.service import ReleaseService
from croncord.operations.runs import KillBody, RunKill, RunRef, RunsQuery, RunView
from tests.simulation.batch.history import BatchRequest, BatchRun
from tests.simulation.batch.jobs import CALENDAR, api_fields, revision_fields
from tests.simulation.workflow.workload import USER, Users, parse_time, wait_result


class BatchUsers(Users):
    _api_fields = staticmethod(api_fields)

    async def create_jobs(self, schedules_end: float) -> None:
        for job in self._history.jobs.values():
            fields = self._api_fields(job, self._format(schedules_end))
            await self._world.call(lambda it, fields=fields: it.jobs.create(USER, fields))
        self._history.schedules_began = self._world.time
        self._history.schedules_ended = schedules_end

    async def save_holidays(self, days: frozenset[date]) -> None:
        body = {"dates": [*sorted(map(str, days)), "2027-06-01"]}
        request = CalendarDefinition(calendar=CALENDAR, body=body)
        self._history.holidays.append((self._world.time, days))
        await self._retry(lambda it: it.get(CalendarService).put(USER, request))

    async def cancel_endless_waits(self) -> None:
        for run in await self._runs("pending"):
            if self._history.jobs[run.job].takes_new_files:
                await self._kill(run, is_group=bool(run.group))

    async def _rerun(self) -> None:
        for run in self._one_of(await self._runs("succeeded", "failed")):
            await self._follow(
                self._about("rerun", run),
                lambda it, run=run: it.reruns.rerun(USER, run.id),
                tries=1,
            )

    async def _resume(self) -> None:
        await self._resume_one_of(await self._runs("failed", "killed", "missed", "lost", "skipped"))

    async def _resume_one_of(self, runs: list[RunView]) -> None:
        for run in self._one_of(runs):
            await self._follow(
                self._about("resume", run), lambda it, run=run: it.reruns.resume(USER, run.id)
            )

    async def _release(self) -> None:
        runs = await self._runs("pending")
        for run in self._one_of([it for it in runs if it.wait and it.wait.is_waiting]):
            await self._submit(
                self._about("release", run),
                lambda it, run=run: it.get(ReleaseService).release(USER, RunRef(run=run.id)),
            )

    async def _kill_group(self) -> None:
        for run in self._one_of([it for it in await self._runs("pending", "running") if it.group]):
            await self._kill(run, is_group=True)

    async def _kill(self, run: RunView, *, is_group: bool) -> None:
        kill = RunKill(run=run.id, body=KillBody(group=is_group))
        request = self._about("kill_group" if is_group else "cancel", run)
        await self._submit(request, lambda it: it.runs.kill(USER, kill))

    async def _edit(self) -> None:
        job = self._rng.choice(list(self._history.jobs.values()))
        fields = revision_fields(job, self._rng.randrange(len(job.paces)))
        fields["description"] = f"edit {next(self._numbers)}"
        self._history.requests.append(BatchRequest("edit", job.name, self._world.time))
        with suppress(Conflict, VersionChanged):  # another user was faster
            await self._retry(lambda it: it.jobs.patch(USER, job.name, fields))

    async def _follow(self, request: BatchRequest, operation, **options) -> None:
        if run := await self._submit(request, operation, **options):
            request.run_id = run.id
            await self._wait("wait", request, lambda it: wait_result(it, run.id))

    async def _runs(self, *states: str) -> list[RunView]:
        query = RunsQuery(state=states, limit=30)
        return (await self._retry(lambda it: it.runs.list(USER, query))).items

    def _one_of(self, runs: list[RunView]) -> list[RunView]:
        return self._rng.sample(runs, min(1, len(runs)))

    def _about(self, kind: str, run: RunView) -> BatchRequest:
        return BatchRequest(kind, run.job, self._world.time, subject=run.id)

    def _run_record(self, run: RunView) -> BatchRun:
        return BatchRun(
            **vars(super()._run_record(run)),
            group=run.group,
            slot=run.item or run.target,
            upstream=run.upstream,
            rerun_of=run.rerun_of,
            business_date=run.business_date and date.fromisoformat(run.business_date),
            created=parse_time(run.decided_at),
            wait_ended=run.wait and run.wait.ended_at and parse_time(run.wait.ended_at),
            wait_end=run.wait and run.wait.end,
            exit_code=run.exit_code,
            is_canary=run.is_canary,
        )
