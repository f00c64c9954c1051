"""Reading and planning the job files of a fetched commit."""

from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from croncord.domain.source_model import Source
from croncord.errors import CronCordError, TooLarge
from croncord.features.sources.commit_files import Commit, CommitFiles, DamagedObject
from croncord.features.sources.commit_reader import (
    DAMAGED,
    CommitJobs,
    ReadRequest,
    content_digest,
    read_commit,
)
from croncord.features.sources.known_files import KnownFiles
from croncord.features.sources.replanning import CommitMemory
from croncord.jobfiles.reader import FileError, FileSummary, file_error, located, with_history
from croncord.jobfiles.tree import no_jobs_error
from croncord.operations.job_plans import DesiredJobs, Plan, PlanError
from croncord.service.cache import Cache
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
    "An admin can exclude data files with `croncord source set --exclude`. Split large job files, "
    "or use several sources."
)


class PlannedCommit(NamedTuple):
    commit: Commit
    content: str
    result: SourcePlan


class CommitPlanner:
    """Its methods raise NotReady if the node is too busy."""

    def __init__(
        self, plans: PlanService, inputs: LargeInputs, memory: CommitMemory, cache: Cache
    ) -> None:
        self._cache = cache
        self._plans = plans
        self._inputs = inputs
        self._memory = memory

    async def plan(self, source: Source, files: CommitFiles, options: SyncOptions) -> PlannedCommit:
        """Plan a commit. Whatever is wrong with it becomes an error of the plan."""
        async with self._inputs.hold(source.actor):
            found = await self._read(source, files)
            result = await self._plan(source, files, found, options)
        return PlannedCommit(files.commit, found.content, result)

    async def content(self, source: Source, files: CommitFiles) -> str:
        """Return the digest of a commit's jobs, without planning."""
        if known := await self._memory.same_files(source, files):
            return known.content
        async with self._inputs.hold(source.actor):
            return (await self._read(source, files)).content

    async def _read(self, source: Source, files: CommitFiles) -> CommitJobs:
        known = KnownFiles(self._cache, source.id, files)
        same = await self._memory.same_files(source, files)
        if same and (found := known.with_content(same.content)):
            await self._memory.remember_files(source, files, found.scripts, found.content)
            return found
        found = await _read(source, files, known.unchanged)
        if not found.errors:
            found = known.complete(found)
        elif known.unchanged:
            found = await _read(source, files, {})
        if not found.errors:
            known.keep(found)
        await self._memory.remember_files(source, files, found.scripts, found.content)
        return found

    async def _plan(
        self, source: Source, files: CommitFiles, found: CommitJobs, options: SyncOptions
    ) -> SourcePlan:
        desired = DesiredJobs(
            jobs=tuple(with_history(it.spec, it.renamed_from, it.created_at) for it in found.jobs),
            locations=tuple(it.location for it in found.jobs),
        )
        # Git has no empty directories, so removing the last job file also removes the path.
        if found.errors and found.has_path:
            return empty_plan(found.errors)
        try:
            planned = await self._plans.prepare_source(
                source, files.commit.id, desired, options, is_validated=True
            )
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


async def _read(source: Source, files: CommitFiles, known: dict[str, FileSummary]) -> CommitJobs:
    path = source.spec.path
    exclude = source.spec.exclude
    request = ReadRequest(
        files.commit,
        files.entries,
        files.descriptors,
        files.file_bytes_max,
        source.name,
        path,
        exclude,
        known,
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
        errors = [file_error(limit.place or path or ".", error)]
        return CommitJobs([], errors, content_digest([], errors))
    if output == DAMAGED:
        raise DamagedObject
    return msgspec.json.decode(output, type=CommitJobs)
