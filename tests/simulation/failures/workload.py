"""Jobs whose runs do different work, and users who start them and deal with their failures."""

import random
from datetime import timedelta
from typing import Any

from croncord.errors import Conflict
from croncord.features.backfills.operations import BackfillQuery
from croncord.features.backfills.service import BackfillService
from croncord.features.waiting.service import ReleaseService
from croncord.operations import failures as ops
from croncord.operations.runs import RunKill, RunRef, RunView
from croncord.service.runs.failure_actions import FailureActions
from croncord.service.runs.group_history import STILL_ACTIVE
from tests.simulation.batch.days import DAY_SECONDS
from tests.simulation.batch.history import FAILURE, NOTHING, Pace, business_date
from tests.simulation.batch.jobs import INBOX, api_fields
from tests.simulation.batch.workload import BatchUsers
from tests.simulation.failures.history import SCHEDULED_VALUE, FailureJob, FailureRequest, Listed
from tests.simulation.workflow.history import DEFAULT_VALUE, PARAMETER
from tests.simulation.workflow.workload import USER

_EXIT_CODES = ((0, 0, 0, 0, NOTHING, FAILURE, FAILURE), (0, FAILURE))
_ACTIONS = {
    "manual": 10,
    "backfill": 2,
    "rerun": 2,
    "resume": 1,
    "change_values": 1,
    "rerun_all": 3,
    "acknowledge": 2,
    "unacknowledge": 2,
    "cancel": 1,
    "pause": 1,
}


def random_jobs(rng: random.Random, nodes: tuple[str, ...]) -> list[FailureJob]:
    """Return daily jobs, upstream jobs first."""

    def job(name: str, **fields) -> FailureJob:
        return FailureJob(
            name=name,
            exit_codes=rng.choice(_EXIT_CODES),
            retries=rng.choice([0, 0, 0, 1]),
            overlap=rng.choice(["skip", "skip", "queue_one", "queue_all", "replace", "allow"]),
            recovery=rng.choice(["auto"] * 4 + ["any_success", "same_date"]),
            **fields,
        )

    def rollout() -> dict[str, Any]:
        paced = {"paces": (Pace(batch=2),) * 2, "max_failures": rng.choice([None, 0, 1])}
        return rng.choice([{}, paced])

    items = rng.choice([{}, {"items": ("a", "b"), **rollout()}])
    expired = rng.choice(["miss", "skip", "run"])
    return [
        job("index", times=(15, 25, 35), has_parameter=True, time_with_value=25),
        job("load", times=(18,), has_parameter=True, **items),
        job("report", times=(22,), awaited_job="load", wait_seconds=10, wait_expired=expired),
        job("list", times=(20,)),
        job("each", after="list", **rng.choice([{}, {"takes_items": True, **rollout()}])),
        job("patch", times=(28,), nodes=nodes, **rollout()),
        job("inbox", after_end_seconds=1, awaited_file=INBOX),
    ]


class FailureUsers(BatchUsers):
    actions = _ACTIONS

    def _api_fields(self, job: FailureJob, schedule_ends_at: str) -> dict[str, Any]:
        fields = api_fields(job, schedule_ends_at) | {"recovery": job.recovery}
        if job.has_parameter:
            schedules = zip(job.times, fields["schedule"], strict=True)
            values = {it: SCHEDULED_VALUE for time, it in schedules if time == job.time_with_value}
            parameter = {"name": PARAMETER, "default": DEFAULT_VALUE, "by_schedule": values}
            fields["parameters"] = [parameter]
        return fields

    async def _manual(self) -> None:
        name = self._rng.choice(["index", "index", "index", "load", "report", "list", "patch"])
        request = FailureRequest("manual", name, self._world.time)
        has_parameter = self._history.jobs[name].has_parameter
        if has_parameter:
            request.value = self._rng.choice([DEFAULT_VALUE, DEFAULT_VALUE, SCHEDULED_VALUE, "eu"])
        if self._rng.random() < 0.4:
            days_ago = timedelta(days=self._rng.choice([0, 1, 1, 2]))
            request.business_date = business_date(request.sent) - days_ago
        options = {
            "parameters": {PARAMETER: request.value} if has_parameter else {},
            "business_date": str(request.business_date or ""),
            "idempotency_key": f"key-{next(self._numbers)}",
        }
        if run := await self._submit(request, lambda it: it.jobs.run(USER, name, **options)):
            request.workflow = run.flow

    async def _backfill(self) -> None:
        job = self._history.jobs[self._rng.choice(["index", "load", "list", "patch"])]
        today, days = int(self._world.time // DAY_SECONDS), 1 if job.name == "index" else 2
        first = today - days - self._rng.randrange(3)
        starts = [(first + day) * DAY_SECONDS for day in range(days)]
        times = tuple(start + time for start in starts for time in job.times)
        request = FailureRequest("backfill", job.name, self._world.time, times=times)
        options = {
            "since": self._world.instant(times[0]),
            "until": self._world.instant(times[-1] + 1),
            "max_parallel": self._rng.randint(1, 2),
            "fire_dependents": True,
            "idempotency_key": f"key-{next(self._numbers)}",
        }
        if backfill := await self._submit(
            request, lambda it: it.get(BackfillService).start(USER, job.name, **options)
        ):
            request.backfill = backfill.id

    async def _runs(self, *states: str) -> list[RunView]:
        """Omit the runs of removed nodes, whose rerun is a new manual run."""
        runs = await super()._runs(*states)
        return [it for it in runs if it.target in ("", *self._world.nodes)]

    async def _follow(self, request, operation, **options) -> None:
        """Do not wait for the result, which no rule here needs."""
        await self._submit(request, operation, **options)

    async def _change_values(self) -> None:
        failures = [it for it in await self.failures() if it.job == "index"]
        for failure in self._one_of(failures):
            request = FailureRequest(
                "change", "index", self._world.time, "us", subject=failure.run_id
            )
            options = {"run_id": failure.run_id, "parameters": {PARAMETER: request.value}}
            await self._submit(
                request, lambda it, options=options: it.reruns.resume(USER, **options)
            )

    async def _rerun_all(self) -> None:
        for failure in self._one_of(await self.failures()):
            await self.rerun_failures(failure.job)

    async def rerun_failures(self, job: str) -> None:
        change = ops.FailureRerun(body=ops.FailureRerunBody(job=job))
        await self._retry(lambda it: it.get(FailureActions).rerun(USER, change))

    async def repair(self, job: str) -> None:
        """Rerun a job's failures. Where a rerun had found nothing to do, repeat it as advised."""
        change = ops.FailureRerun(body=ops.FailureRerunBody(job=job))
        report, _ = await self._read(lambda it: it.get(FailureActions).rerun(USER, change))
        for run_id in [it.rerun for it in report.results if "`croncord run rerun" in it.error]:
            try:
                await self._retry(lambda it, run_id=run_id: it.reruns.rerun(USER, run_id))
            except Conflict as error:  # a second member of a group waits for the next round
                if error.message != STILL_ACTIVE:
                    raise
        runs = self._history.runs
        for run_id in [it.run for it in report.results if "acknowledge its" in it.error]:
            # A user started the step although the one before had failed, so it never had input.
            if runs[runs[run_id].upstream].state != "succeeded":
                await self._acknowledge_run(run_id)

    async def end_waits(self) -> None:
        """Take the ways out that the page of a waiting rerun offers."""
        for run in [it for it in self._world.account.state.open_runs.values() if it.rerun_of]:
            if not run.is_waiting:
                continue
            ref, file = RunRef(run=run.id), run.wait.new_file
            if file is None:  # users have killed or acknowledged the run that it waits for
                await self._retry(lambda it, ref=ref: it.get(ReleaseService).release(USER, ref))
            elif file.found.node not in self._world.nodes:  # the file is gone with its node
                await self._retry(lambda it, ref=ref: it.runs.kill(USER, RunKill(run=ref.run)))
                for failure in await self.failures():
                    if self._history.runs[failure.run_id].workflow == run.flow_id:
                        await self._acknowledge_run(failure.run_id)

    async def _acknowledge(self) -> None:
        for failure in self._one_of(await self.failures()):
            await self._acknowledge_run(failure.run_id)

    async def _acknowledge_run(self, run_id: str) -> None:
        change = ops.FailureChange(body=ops.FailureSelection(run=run_id))
        await self._retry(lambda it: it.get(FailureActions).acknowledge(USER, change))

    async def _unacknowledge(self) -> None:
        for failure in self._one_of(await self.failures(acknowledged=True)):
            change = ops.FailureChange(body=ops.FailureSelection(job=failure.job))
            await self._retry(
                lambda it, change=change: it.get(FailureActions).unacknowledge(USER, change)
            )

    async def failures(self, *, acknowledged: bool = False) -> list[Listed]:
        query = ops.FailuresQuery(acknowledged=acknowledged, limit=500)
        page, _ = await self._read(lambda it: it.failures.list(USER, query))
        return [Listed(it.job, it.run, acknowledged) for it in page.items]

    async def review(self) -> None:
        """Record what the API shows, once no command is applied in between."""
        steps, step = self._history.steps, None
        while step is not steps[-1]:
            step, backfills = steps[-1], {}
            shown = [*await self.failures(), *await self.failures(acknowledged=True)]
            for job in sorted({it.job for it in self._history.requests if it.kind == "backfill"}):
                query = BackfillQuery(job=job)
                page, _ = await self._read(
                    lambda it, query=query: it.get(BackfillService).list_active(USER, query)
                )
                backfills |= {it.id: it.state for it in page.finished}
        step.shown, step.backfills = frozenset(shown), backfills
