"""Reading and planning the job files of a fetched commit."""

from collections.abc import Sequence
from typing import Final

import msgspec

from croncord.domain.source_model import Source
from croncord.errors import CronCordError, TooLarge
from croncord.features.sources.commit_files import CommitFiles, DamagedObject
from croncord.features.sources.commit_reader import DAMAGED, CommitJobs, ReadRequest, read_commit
from croncord.jobfiles.reader import FileError, file_error, located, with_former_name
from croncord.jobfiles.tree import no_jobs_error
from croncord.operations.job_plans import DesiredJobs, Plan, PlanError
from croncord.service.large_inputs import (
    UNCHECKED_JSON_BYTES,
    LargeInputs,
    ParserLimit,
    parse_limited,
    require_fits,
)
from croncord.service.plans.service import PlanService
from croncord.service.plans.source_rules import SourcePlan, SyncOptions
from croncord.text.json_data import try_decoding

_LIMIT_HINT: Final = (
    "Move data files out of the source's path. Split large job files, or use several sources."
)


class CommitPlanner:
    def __init__(self, plans: PlanService, inputs: LargeInputs) -> None:
        self._plans = plans
        self._inputs = inputs

    async def plan(self, source: Source, files: CommitFiles, options: SyncOptions) -> SourcePlan:
        """Plan a commit. Whatever is wrong with it becomes an error of the plan.

        Raises NotReady if the node is too busy.
        """
        async with self._inputs.hold(source.actor):
            return await self._plan(source, files, options)

    async def _plan(self, source: Source, files: CommitFiles, options: SyncOptions) -> SourcePlan:
        found = await _read(files, source.spec.path)
        desired = DesiredJobs(
            jobs=tuple(with_former_name(it.spec, it.renamed_from) for it in found.jobs),
            locations=tuple(it.location for it in found.jobs),
        )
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
        jobs = {it.spec["name"]: it for it in found.jobs}
        return planned._replace(plan=located(planned.plan, jobs))


def empty_plan(errors: Sequence[PlanError] = ()) -> SourcePlan:
    plan = Plan(can_apply=not errors, applied=False, items=[], errors=list(errors), notes=[])
    return SourcePlan(plan, [], [], "")


def rejected_plan(source: Source, error: CronCordError) -> SourcePlan:
    """Return the plan of a commit that was rejected as a whole."""
    return empty_plan([PlanError.of(error, job="", file=source.spec.path or ".", line=0, field="")])


async def _read(files: CommitFiles, path: str) -> CommitJobs:
    request = ReadRequest(
        files.commit, files.entries, files.descriptors, files.file_bytes_max, path
    )
    try:
        output = await parse_limited(
            read_commit,
            msgspec.msgpack.encode(request),
            "the job files up to this one",
            pass_fds=files.descriptors,
        )
        if len(output) > UNCHECKED_JSON_BYTES:
            await require_fits(try_decoding, output, "all jobs together")
    except ParserLimit as limit:
        error = FileError(limit.message, hint=_LIMIT_HINT)
        return CommitJobs([], [file_error(limit.place or path or ".", error)])
    if output == DAMAGED:
        raise DamagedObject
    return msgspec.json.decode(output, type=CommitJobs)
