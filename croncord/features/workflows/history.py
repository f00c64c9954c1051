"""The runs of a workflow: the recent ones, and the one that determines its status."""

from collections.abc import Hashable, Sequence
from datetime import datetime, timedelta
from itertools import chain
from typing import Final

from msgspec.structs import replace

from croncord.clock.pacing import paced
from croncord.domain.jobs.failures import worst_failure
from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.outcome import StepOutcome
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import shown_state
from croncord.domain.runs.summary import ms_between
from croncord.domain.runs.superseding import event_order
from croncord.features.workflows.groups import upstream_names
from croncord.features.workflows.operations import StepStatus, WorkflowRun
from croncord.protocol.ports import RunFilter
from croncord.service import Caller, Services
from croncord.service.auth.visibility import sees_job_id, visibility_key
from croncord.service.runs.history import list_order, run_page
from croncord.service.runs.stamps import (
    has_records_since,
    job_runs_stamp,
    runs_bytes,
    workflow_stamp,
)
from croncord.state.failures.reading import still_failing
from croncord.text.timestamps import iso_utc

_RECORDS_PER_RUN: Final = 100
"""Workflows with more run records per run get a shorter history, which bounds the cost."""
_BATCH: Final = 100
_STEP_BYTES: Final = 300
_LAST_RUNS_MAX: Final = 30
_WORST_FIRST: Final = ("failed", "running", "incomplete", "succeeded")
_WITHOUT_RUN: Final = {"open": "waiting", "not_needed": "not_needed"}


class WorkflowHistory:
    """Reads workflow runs for one request. Runs that are scheduled for later do not count."""

    def __init__(self, services: Services, caller: Caller) -> None:
        self._services = services
        self._caller = caller
        self._until = services.state_client.now() + timedelta(milliseconds=1)

    async def containing(self, run: Run) -> WorkflowRun:
        """Return the workflow run of a visible run. Its outcome includes hidden steps."""
        services = self._services
        cache = self._services.cache
        key = ("workflow run", run.flow_id, run.nominal_time, visibility_key(self._caller))
        stamp = workflow_stamp(services.replica.state, services.run_history, run.flow_id)
        found: WorkflowRun | None = cache.find(key, stamp)
        if found is None:
            whole = await services.flows.outcome_of(run)
            state = services.replica.state
            steps = [it for it in whole.steps if sees_job_id(state, self._caller, it.job_id)]
            found = WorkflowRun(
                run=next((step.group.runs[0].id for step in steps if step.group), ""),
                outcome=whole.state,
                summary=whole.text_for(steps),
                nominal_time=iso_utc(run.nominal_time),
                steps={step.job_id: _status(step) async for step in paced(steps)},
            )
            cache.put(key, stamp, found, _STEP_BYTES * (1 + len(steps)))
        return found if found.run else replace(found, run=run.id)

    async def status_and_recent(
        self, jobs: Sequence[Job], limit: int
    ) -> tuple[WorkflowRun | None, list[WorkflowRun]]:
        """Return the worst workflow run that is still current, and the newest ones, newest first.

        `jobs` are in dependency order. An open failure always counts as current.
        """
        cache = self._services.cache
        key = ("workflow history", tuple(job.id for job in jobs), limit)
        stamp = [(job.name, upstream_names(job), self._stamp(job)) async for job in paced(jobs)]
        found: tuple[list[list[Run]], list[Run]] | None = cache.find(key, stamp)
        if found is None:
            found = await self._current(jobs), await self._recent(jobs, limit)
            size = runs_bytes([*chain(*found[0]), *found[1]]) + _STEP_BYTES * len(jobs)
            cache.put(key, stamp, found, size)
        current: list[Run] = []
        async for job, runs in paced(zip(jobs, found[0], strict=True)):
            current += self._failure(job) + runs
        by_flow: dict[str, WorkflowRun] = {}
        current.sort(key=list_order, reverse=True)
        for run in (*current, *found[1]):
            if run.flow_id not in by_flow:
                by_flow[run.flow_id] = await self.containing(run)
        outcomes = (by_flow[run.flow_id] for run in current)
        worst = min(outcomes, key=lambda run: _WORST_FIRST.index(run.outcome), default=None)
        return worst, [by_flow[run.flow_id] for run in found[1]]

    def _stamp(self, job: Job) -> Hashable:
        """Return a value that changes with those runs of the job that count, also as time passes."""
        state = self._services.replica.state
        run_history = self._services.run_history
        stamp = job_runs_stamp(state, run_history, job.id)
        if has_records_since(self._services.cache, run_history, job.id, self._until):
            return stamp, self._until
        return stamp, sum(run.nominal_time < self._until for run in state.runs_of_job(job.id))

    async def _recent(self, jobs: Sequence[Job], limit: int) -> list[Run]:
        """Return one run for each of the newest workflow runs in which any of the jobs took part."""
        state = self._services.replica.state
        run_history = self._services.run_history
        where = RunFilter(job_ids=frozenset(job.id for job in jobs), until=self._until)
        found: dict[str, Run] = {}
        before = ""
        for _ in range(0, limit * _RECORDS_PER_RUN, _BATCH):
            batch = await run_page(state, run_history, where, limit=_BATCH, before=before)
            found |= {run.flow_id: run for run in batch}
            if len(batch) < _BATCH or len(found) > limit:
                break
            before = batch[-1].id
        return sorted(found.values(), key=list_order, reverse=True)[:limit]

    async def _current(self, jobs: Sequence[Job]) -> list[list[Run]]:
        """Return, for each job, the runs whose workflow runs are still current.

        The newest workflow run alone could hide a failure: it may cover only one step, or one of two
        first steps. So each job's last run counts until a job upstream of it starts the workflow again.
        """
        by_job = []
        restarted: dict[str, tuple[datetime, datetime]] = {}
        async for job in paced(jobs):
            current = []
            starts = [restarted[name] for name in upstream_names(job) if name in restarted]
            for run in await self._last_runs(job):
                at = (run.nominal_time, run.decided_at)
                if at >= max(starts, default=at):
                    current.append(run)
                if run.fire_dependents:
                    starts.append(at)
            if starts:
                restarted[job.name] = max(starts)
            active = self._services.replica.state.runs_with_node(job.id)
            by_job.append(current + [run for run in active if run.state is RunState.RUNNING][:1])
        return by_job

    async def _last_runs(self, job: Job) -> list[Run]:
        """Return a job's last run and, if that ran without downstream jobs, the last one with them."""
        state = self._services.replica.state
        run_history = self._services.run_history
        where = RunFilter(job_id=job.id, until=self._until)
        runs = await run_page(state, run_history, where, limit=2, before="")
        if runs[1:] and (
            runs[0].nominal_time == runs[1].nominal_time or not runs[0].fire_dependents
        ):
            runs = await run_page(state, run_history, where, limit=_LAST_RUNS_MAX, before="")
        runs.sort(key=lambda run: (run.nominal_time, event_order(run)), reverse=True)
        if runs and not runs[0].fire_dependents:
            return [runs[0], *(run for run in runs if run.fire_dependents)][:2]
        return runs[:1]

    def _failure(self, job: Job) -> list[Run]:
        """Return a job's worst open failure."""
        state = self._services.replica.state
        if job.id not in state.jobs:
            return []
        failures = still_failing(state, job, self._services.clock.now())
        run_id = worst_failure(failures).run.id if failures else ""
        run = (self._services.run_history.get(run_id) or state.run(run_id)) if run_id else None
        return [run] if run else []


def _status(step: StepOutcome) -> StepStatus:
    group = step.group
    if group is None:
        state = _WITHOUT_RUN.get(step.result, "not_started")
        return StepStatus(state=state, run=None, summary="", duration_ms=None)
    # The members of a run group can run one after another.
    begun = min((it.started_at for it in group.runs if it.group and it.started_at), default=None)
    timed = (run for run in group.runs if run.state is not RunState.LOST)
    durations = (ms_between(begun or run.started_at, run.finished_at) for run in timed)
    longest = max((it for it in durations if it is not None), default=None)
    state = shown_state(group.status, group.run.reason)
    summary = group.text if len(group.runs) > 1 else ""
    if step.result == "not_needed":
        state = "not_needed"
    elif step.is_outdated:
        state = "warning"
        summary = "outdated"
    return StepStatus(
        state=state,
        run=group.run.id,
        summary=summary,
        duration_ms=None if group.is_open else longest,
    )
