"""Workflow definitions, with their status and recent runs."""

from collections.abc import Sequence
from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.model import Job
from croncord.features.workflows import operations as ops
from croncord.features.workflows.groups import (
    all_groups,
    group_of,
    in_dependency_order,
    upstream_names,
)
from croncord.features.workflows.history import WorkflowHistory
from croncord.operations.jobs import JobQuery
from croncord.schedule.explain import explain_all
from croncord.service import Caller, Services, paging
from croncord.service.filters import values_of
from croncord.service.implements import implements
from croncord.service.lookup import find_job
from croncord.service.runs.workflows import run_record

_RUNS_IN_LIST: Final = 10
_RUNS: Final = 30


class WorkflowCatalog:
    def __init__(self, services: Services) -> None:
        self._services = services

    @implements(ops.LIST_WORKFLOWS)
    async def search(self, caller: Caller, query: ops.WorkflowsQuery) -> ops.WorkflowList:
        caller.require_some_job("read")
        state = await self._services.state_client.read(stale=bool(query.stale))
        matching = [
            (jobs[0].name, jobs[0].id, jobs)
            async for jobs in paced(await all_groups(state, caller))
            if _matches(jobs, query)
        ]
        groups, cursor = paging.page(
            matching, descending=False, limit=query.limit, cursor=query.cursor
        )
        items = [await self._summary(caller, jobs) for jobs in groups]
        return ops.WorkflowList(items=items, next_cursor=cursor, total=len(matching))

    @implements(ops.GET_WORKFLOW_GRAPH)
    async def get(self, caller: Caller, query: JobQuery) -> ops.WorkflowGraph:
        state = await self._services.state_client.read(stale=bool(query.stale))
        jobs = await group_of(state, caller, find_job(state, caller, query.job))
        status, runs = await WorkflowHistory(self._services, caller).status_and_recent(jobs, _RUNS)
        return ops.WorkflowGraph(
            name=jobs[0].name, steps=await _steps(jobs), status=status, runs=runs
        )

    async def run(self, caller: Caller, run_id: str) -> ops.WorkflowRun:
        """Return the workflow run that a run belongs to. Reads the local state."""
        services = self._services
        state = self._services.replica.state
        run = run_record(state, services.run_history, services.runs.row(state, caller, run_id).id)
        return await WorkflowHistory(services, caller).containing(run)

    async def steps_of(self, run: ops.WorkflowRun) -> list[ops.WorkflowStep]:
        """Return the current definitions of a workflow run's steps, without deleted jobs."""
        jobs = filter(None, map(self._services.replica.state.jobs.get, run.steps))
        return await _steps(in_dependency_order([*jobs]))

    async def _summary(self, caller: Caller, jobs: Sequence[Job]) -> ops.WorkflowSummary:
        history = WorkflowHistory(self._services, caller)
        status, runs = await history.status_and_recent(jobs, _RUNS_IN_LIST)
        return ops.WorkflowSummary(
            name=jobs[0].name,
            job_id=jobs[0].id,
            jobs=[job.name for job in jobs],
            paused=[job.name for job in jobs if job.spec.paused],
            tags=sorted(_tags(jobs)),
            schedules=list(values_of([_schedule(job) async for job in paced(jobs)])),
            status=ops.WorkflowResult.of(status) if status else None,
            runs=[ops.WorkflowResult.of(run) for run in runs],
        )


async def _steps(jobs: Sequence[Job]) -> list[ops.WorkflowStep]:
    """Return jobs in dependency order as steps, with only the dependencies among them."""
    steps: dict[str, ops.WorkflowStep] = {}
    async for job in paced(jobs):
        upstream = steps.keys() & upstream_names(job)
        steps[job.name] = ops.WorkflowStep(
            job=job.name,
            job_id=job.id,
            after=[ops.WorkflowEdge.of(it) for it in job.spec.after if it.job in upstream],
            after_mode=job.spec.after_mode,
            schedule=_schedule(job),
            every_node=job.spec.target.every_node,
            paused=job.spec.paused,
        )
    return [*steps.values()]


def _schedule(job: Job) -> str:
    spec = job.spec
    if spec.schedule == ("@manual",) and not spec.target.on_boot:
        return ""
    return explain_all(spec.schedule, job.id, timezone=spec.timezone, on_boot=spec.target.on_boot)


def _tags(jobs: Sequence[Job]) -> set[str]:
    return {tag for job in jobs for tag in job.spec.tags}


def _matches(jobs: Sequence[Job], query: ops.WorkflowsQuery) -> bool:
    tags = _tags(jobs)
    text = " ".join([*(job.name for job in jobs), *tags]).casefold()
    has_words = all(word in text for word in query.q.casefold().split())
    return has_words and tags.issuperset(values_of(query.tag))
