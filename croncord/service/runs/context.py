"""A run's place in its job's history: its neighbors, the last success and the changes since."""

from datetime import datetime

from msgspec.structs import replace

from croncord.domain.runs.lifecycle import RunState, Trigger
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.domain.runs.status import BROKEN_STATES
from croncord.operations.run_context import (
    GET_RUN_CONTEXT,
    DefinitionChanges,
    ImageChange,
    RelatedRun,
    RunContext,
)
from croncord.operations.runs import RunRead
from croncord.protocol.ports import RunFilter
from croncord.service import Caller, Services
from croncord.service.auth.redaction import without_hidden_upstream
from croncord.service.implements import implements
from croncord.service.runs.neighbors import Neighbors, earliest
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_or_none


class RunContextService:
    def __init__(self, services: Services) -> None:
        self._services = services

    @implements(GET_RUN_CONTEXT)
    async def get(self, caller: Caller, query: RunRead) -> RunContext:
        state = await self._services.state_client.read(stale=bool(query.stale))
        run = self._services.runs.row(state, caller, query.run)
        if run.trigger is Trigger.TRIAL:
            return RunContext()
        node = _node_of(state, run)

        def runs(result: str = "", *, idle: bool = True) -> Neighbors:
            where = RunFilter(job_id=run.job_id, node=node, state=result, skipped=False, idle=idle)
            return Neighbors(self._services.state_client, self._services.run_history, where)

        context = RunContext(
            node=node,
            previous=_related(await runs().before(run)),
            next=_related(await runs().after(run)),
            is_failure_open=state.failures.of_run(run.id) is not None,
        )
        if run.state not in BROKEN_STATES or run.item:  # another item's success says nothing
            return context
        successes = runs(RunState.SUCCEEDED, idle=False)
        context = replace(context, next_success=_related(await successes.after(run)))
        version: int | None
        if success := await successes.before(run):
            succeeded_at = success.finished_at
            version = success.job_version
            failures = [await runs(it).after(success) for it in BROKEN_STATES]
        elif not node and (succeeded_at := _pruned_success(state, run)):
            saved = state.versions.current_at(run.job_id, succeeded_at)
            version = saved.version if saved else None
            failures = [await runs(it).first_since(succeeded_at) for it in BROKEN_STATES]
        else:
            # Retention keeps failures longer than the successes between them.
            return context
        return replace(
            context,
            last_success=_related(success),
            last_success_at=iso_or_none(succeeded_at),
            first_failure=_related(earliest(failures)),
            changes=_changes(state, caller, run, version) if version else None,
            image=_image_change(success, run),
        )


def _node_of(state: ClusterState, run: Run) -> str:
    """Return the run's node if its job has a separate result on each node."""
    if run.shard_count > 1 or run.trigger is Trigger.EVERY_NODE:
        return run.target
    job = state.jobs.get(run.job_id)
    return overlap_scope(job.spec.target, run.target) if job else ""


def _pruned_success(state: ClusterState, run: Run) -> datetime | None:
    """Return the end of the job's newest success, if that was before the run."""
    at = state.result_of(run.job_id).succeeded_at if run.job_id in state.jobs else None
    return at if at and at < run.nominal_time else None


def _changes(state: ClusterState, caller: Caller, run: Run, version: int) -> DefinitionChanges:
    if version == run.job_version:
        return DefinitionChanges(from_version=version, fields=[], by=[])
    older, newer = sorted((version, run.job_version))
    kept = {job.version: job for job in state.versions.get(run.job_id, ())}
    fields = None
    if older in kept and newer in kept:
        old, new = (without_hidden_upstream(state, caller, kept[it]).spec for it in (older, newer))
        fields = [it for it in old.__struct_fields__ if getattr(old, it) != getattr(new, it)]
    authors = (job.updated_by for job in kept.values() if older < job.version <= newer)
    return DefinitionChanges(from_version=version, fields=fields, by=list(dict.fromkeys(authors)))


def _image_change(success: Run | None, run: Run) -> ImageChange | None:
    if success is None or not success.image_digest or not run.image_digest:
        return None
    return ImageChange(
        from_image=success.image,
        from_digest=success.image_digest,
        is_changed=success.image_digest != run.image_digest,
    )


def _related(run: Run | None) -> RelatedRun | None:
    return RelatedRun.of(run) if run else None
