"""Reading and planning the job files of a fetched commit."""

import asyncio
from collections.abc import Sequence
from typing import Final

from croncord.domain.source_model import Source
from croncord.errors import CronCordError, TooLarge
from croncord.features.sources.git import CommitFiles
from croncord.jobfiles.reader import JobFiles
from croncord.jobfiles.tree import no_jobs_error, read_tree
from croncord.operations.job_plans import DesiredJobs, Plan, PlanError
from croncord.service.plans.service import PlanService
from croncord.service.plans.source_rules import SourcePlan, SyncOptions

_READER_THREADS: Final = 2


class CommitPlanner:
    def __init__(self, plans: PlanService) -> None:
        self._plans = plans
        self._readers = asyncio.Semaphore(_READER_THREADS)

    async def plan(self, source: Source, files: CommitFiles, options: SyncOptions) -> SourcePlan:
        """Plan a commit. Whatever is wrong with it becomes an error of the plan."""
        async with self._readers:
            found, desired = await asyncio.to_thread(_read, files, source.spec.path)
        # Git has no empty directories, so removing the last job file also removes the path.
        if found.errors and found.has_path:
            return empty_plan(found.errors)
        try:
            planned = await self._plans.prepare_source(source, files.commit.id, desired, options)
        except TooLarge as error:
            return rejected_plan(source, error)
        if not (desired.jobs or planned.records or source.is_at(files.commit.id)):
            return empty_plan(found.errors or [no_jobs_error(source.spec.path)])
        if planned.held and not found.has_path:
            planned = planned._replace(held=f"{planned.held}, which does not exist in that commit")
        return planned._replace(plan=found.located(planned.plan))


def empty_plan(errors: Sequence[PlanError] = ()) -> SourcePlan:
    plan = Plan(can_apply=not errors, applied=False, items=[], errors=list(errors), notes=[])
    return SourcePlan(plan, [], [], "")


def rejected_plan(source: Source, error: CronCordError) -> SourcePlan:
    """Return the plan of a commit that was rejected as a whole."""
    return empty_plan([PlanError.of(error, job="", file=source.spec.path or ".", line=0, field="")])


def _read(files: CommitFiles, path: str) -> tuple[JobFiles, DesiredJobs]:
    found = read_tree(files.paths, files.read, path=path, links=files.links)
    return found, found.desired()
