"""The API of deleted jobs: listing, purging, and the entry points of deleting and restoring."""

from collections.abc import Iterable, Iterator, Sequence

from croncord.clock.pacing import paced
from croncord.domain.deleted_job import DeletedJob
from croncord.domain.model import Job, join_names
from croncord.errors import Conflict, Forbidden
from croncord.features.deleted_jobs import operations as ops
from croncord.features.deleted_jobs.changes import Rejection, commit_parts, require_none
from croncord.features.deleted_jobs.deleting import Deleter
from croncord.features.deleted_jobs.restoring import Restorer
from croncord.service import Caller, Services
from croncord.service.auth.approval_permissions import require_deletion
from croncord.service.auth.redaction import redact_job
from croncord.service.auth.visibility import sees
from croncord.service.autonomous.nodes import unconfirmed_jobs
from croncord.service.implements import implements
from croncord.service.jobs.search.conditions import has_words
from croncord.service.jobs.views import job_definition
from croncord.service.lookup import DeletedJobs
from croncord.service.paging import page
from croncord.service.plans.commit import in_parts
from croncord.state.deleted_jobs import PurgeJobs
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc


class DeletedJobService:
    def __init__(self, services: Services) -> None:
        self._cluster = services.state_client
        self._deleter = services.get(Deleter)
        self._restorer = services.get(Restorer)

    @implements(ops.DELETE_JOBS)
    async def delete(self, caller: Caller, request: ops.DeletionRequest) -> ops.DeletionResult:
        return await self._deleter.delete(caller.overriding(request.override), request.body)

    @implements(ops.RESTORE_JOBS)
    async def restore(self, caller: Caller, request: ops.RestoreRequest) -> ops.AffectedJobs:
        return ops.AffectedJobs(items=await self._restorer.restore(caller, request.body))

    @implements(ops.LIST_DELETED_JOBS)
    async def listing(self, caller: Caller, query: ops.DeletedJobsQuery) -> ops.DeletedJobPage:
        found = await self.matching(caller, query)
        entries = [
            (-round(it.at.timestamp() * 1000), f"{it.job.name}\0{it.job.id}", it) for it in found
        ]
        shown, cursor = page(entries, descending=False, limit=query.limit, cursor=query.cursor)
        items = [deleted_view(self._cluster.state, it) for it in shown]
        return ops.DeletedJobPage(items=items, next_cursor=cursor, total=len(found))

    async def matching(self, caller: Caller, query: ops.DeletedJobsQuery) -> list[DeletedJob]:
        """Return all visible jobs that match, in the order of deletion."""
        caller.require("viewer")
        state = await self._cluster.read(stale=bool(query.stale))
        words = query.q.lower().split()
        return [
            it
            async for it in paced(list(state.deleted_jobs.values()))
            if query.deletion in ("", it.deletion)
            and sees(caller, it.job)
            and (not words or has_words(caller, it.job, words))
        ]

    @implements(ops.GET_DELETED_JOB)
    async def get(self, caller: Caller, query: ops.DeletedJobQuery) -> ops.DeletedJobDetails:
        caller.require("viewer")
        state = await self._cluster.read(stale=bool(query.stale))
        deleted = DeletedJobs(state, caller).find(query.deleted_job)
        definition = job_definition(redact_job(state, caller, deleted.job).spec)
        return ops.DeletedJobDetails.of(deleted_view(state, deleted), definition=definition)

    @implements(ops.PURGE_JOBS)
    async def purge(self, caller: Caller, request: ops.PurgeRequest) -> None:
        caller.require_some_job("edit")
        cluster = self._cluster
        refs = request.body.jobs
        state = await cluster.read()
        if cluster.original_outcome(PurgeJobs) is not None:
            return
        known = DeletedJobs(state, caller)
        jobs = {it.job.id: it.job for it in [_only(known, ref) async for ref in paced(refs)]}
        rejections = []
        for job in jobs.values():
            try:
                caller.require_job("edit", job.spec.tags)
                caller.require_define(job.spec)  # otherwise someone else's only copy would be lost
                require_deletion(caller, job)
            except Forbidden as error:
                refusal = Forbidden(error.message, hint="Ask an admin to purge the job.")
                rejections.append(Rejection(job, refusal))
        require_none(rejections, is_single=len(refs) == 1)
        await unconfirmed_jobs(cluster, caller, jobs)
        require_none([*_awaiting_kills(cluster.state, jobs.values())], is_single=len(refs) == 1)

        async def purge_all(job_ids: Sequence[str]) -> None:
            purged = await cluster.propose(
                lambda at: PurgeJobs(at=at, by=caller.name, job_ids=tuple(job_ids))
            )
            if restored := [it for it in {*job_ids} - {*purged} if it in cluster.state.jobs]:
                name = jobs[restored[0]].name
                raise Conflict(f"job {name!r} was not purged, because it has just been restored")

        await commit_parts(in_parts(jobs), purge_all, "purged")


def _awaiting_kills(state: ClusterState, jobs: Iterable[Job]) -> Iterator[Rejection]:
    """Reject the jobs whose purge would drop a kill that a node has not received."""
    for job in jobs:
        if nodes := [it.node for it in state.delegations.of_job(job.id).values() if it.kill]:
            error = Conflict(
                f"the kill of this job's runs has not reached {join_names(nodes)} yet",
                hint="Purge the job after a reconnect. If a node will not return, stop its host "
                "and run `croncord node remove NAME`.",
            )
            yield Rejection(job, error)


def _only(known: DeletedJobs, ref: str) -> DeletedJob:
    """Return the one job that `ref` can mean, because purging cannot be undone."""
    deleted = known.find(ref)
    found = known.all(ref)
    if len(found) > 1:
        raise Conflict(
            f"{len(found)} deleted jobs have the name {deleted.job.name!r}",
            hint=f"Select them by ID. The latest are {' '.join(it.job.id for it in found[:-11:-1])}.",
        )
    return deleted


def deleted_view(state: ClusterState, deleted: DeletedJob) -> ops.DeletedJobView:
    job = deleted.job
    return ops.DeletedJobView.of(
        job,
        tags=list(job.spec.tags),
        paused=job.spec.paused,
        active_runs=len(state.runs_with_node(job.id)),
        unconfirmed_nodes=state.delegations.unconfirmed_nodes(job.id),
        deletion=deleted.deletion,
        deleted_at=iso_utc(deleted.at),
        deleted_by=deleted.by,
        purge_at=iso_utc(deleted.purge_at),
    )
