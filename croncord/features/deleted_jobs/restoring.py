"""Restoring deleted jobs: upstream jobs first, and all of them or none."""

from collections.abc import Collection, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

import msgspec

from croncord.clock.pacing import paced
from croncord.domain.deleted_job import DeletedJob
from croncord.domain.jobs.dependency_order import upstream_first
from croncord.domain.jobs.validation import composed, read_job_fields
from croncord.domain.model import Job, JobSpec
from croncord.errors import Conflict, CronCordError, FieldError, Forbidden, Invalid, NotFound
from croncord.features.deleted_jobs import operations as ops
from croncord.features.deleted_jobs.changes import Rejection, commit_parts, require_none
from croncord.service import Caller, Services
from croncord.service.adoption_status import handover_text
from croncord.service.auth.visibility import sees, sees_tags
from croncord.service.autonomous.definitions import turned_off_warnings
from croncord.service.autonomous.nodes import contact_warnings, down_owners
from croncord.service.jobs.check import REJECTIONS
from croncord.service.jobs.dry_run import JobDraft
from croncord.service.jobs.saving import restorable_spec
from croncord.service.lookup import DeletedJobs, find_job
from croncord.service.plans.commit import Save, commit_changes, definition_bytes, in_parts
from croncord.service.state_client import NameTaken
from croncord.state.plans.batch import ApplyJobs, JobBatch
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState

_MISSING_OBJECTS = {
    "secrets": "Ask an admin to create the secret, or to allow it for the job's tags.",
    "calendars": "Create the calendar.",
    "business_days.calendars": "Create the calendar.",
    "notify.channels": "Ask an admin to create the notification channel.",
    "wait_for": "Create the job that it waits for.",
}


class RestorePlan(NamedTuple):
    saves: list[Save]
    """The accepted jobs, in the order of saving."""
    rejections: list[Rejection]
    existing: list[Job]
    """Jobs that were selected by ID and have been restored before."""


class Restorer:
    def __init__(self, services: Services) -> None:
        self._cluster = services.state_client
        self._patterns = services.patterns

    async def restore(self, caller: Caller, body: ops.RestoreBody) -> list[ops.AffectedJob]:
        caller.require_some_job("edit")
        state = await self._cluster.read()
        if self._cluster.original_outcome(ApplyJobs) is not None:
            refs = [body.name] if body.name else body.jobs
            found = (find_job(state, caller, ref, missing_ok=True) for ref in refs)
            return [_affected(state, caller, job) async for job in paced(filter(None, found))]
        plan = await self.plan(caller, body)
        require_none(plan.rejections, is_single=len(body.jobs) == 1)
        return await self.commit(caller, plan)

    async def plan(self, caller: Caller, body: ops.RestoreBody) -> RestorePlan:
        """Check each job on top of the earlier ones. Call after a read. Raises NotFound."""
        if body.name and len(body.jobs) > 1:
            raise Invalid([FieldError("name", "is allowed only for one job")])
        state = self._cluster.state
        known = DeletedJobs(state, caller)
        selected: dict[str, DeletedJob] = {}
        plan = RestorePlan([], [], [])
        async for ref in paced(dict.fromkeys(body.jobs)):
            if (job := state.jobs.get(ref)) and sees(caller, job):
                caller.require_job("edit", job.spec.tags)
                plan.existing.append(job)
            else:
                deleted = known.find(ref)
                selected[deleted.job.id] = deleted
        draft = JobDraft(self._cluster, self._patterns, caller, is_strict=True)
        accepted: set[str] = set()
        async for deleted in paced(_upstream_first(selected.values())):
            spec = _named(restorable_spec(state, deleted), body.name)
            try:
                caller.require_job("edit", deleted.job.spec.tags)
                _require_upstream(state, caller, deleted, accepted)
                await draft.save(spec, None, deleted.job.id)
            except REJECTIONS as error:
                job = state.jobs.get(deleted.job.id)
                if isinstance(error, Conflict) and job is not None and job.name == spec.name:
                    plan.existing.append(job)  # a double click's other request came first
                else:
                    explained = _explained(caller, deleted, error)
                    plan.rejections.append(Rejection(deleted.job, explained))
            else:
                accepted.add(deleted.job.id)
                plan.saves.append(Save(deleted.job.id, spec, 0))
        return plan

    async def commit(self, caller: Caller, plan: RestorePlan) -> list[ops.AffectedJob]:
        cluster = self._cluster

        async def restore_all(saves: Sequence[Save]) -> None:
            def build(at: datetime, batch: JobBatch) -> ApplyJobs:
                # Saving under the ID of a purged job would create it.
                if any(it.job_id not in cluster.state.deleted_jobs for it in saves):
                    raise NotFound("another request has purged or restored one of the jobs")
                return ApplyJobs(at=at, by=caller.name, batch=batch)

            try:
                await commit_changes(cluster, self._patterns, caller, saves, build=build)
            except (Conflict, NotFound):
                # After a double click, the other request may have restored them.
                if any(_stored_name(cluster.state, it.job_id) != it.spec.name for it in saves):
                    raise

        replaced = {it.job_id: _replaced_upstream(cluster.state, it.job_id) for it in plan.saves}
        sizes = [definition_bytes(it.spec) async for it in paced(plan.saves)]
        await commit_parts(in_parts(plan.saves, sizes), restore_all, "restored")
        state = cluster.state
        restored = filter(None, (state.jobs.get(it.job_id) for it in plan.saves))
        return [
            _affected(state, caller, job, replaced.get(job.id, ()))
            async for job in paced([*restored, *plan.existing])
        ]


def _replaced_upstream(state: ClusterState, job_id: str) -> list[str]:
    """Return the names of a deleted job's purged upstream jobs that other jobs have taken."""
    deleted = state.deleted_jobs.get(job_id)
    links = deleted.upstream if deleted else ()
    purged = (it for it in links if it.id not in state.jobs and it.id not in state.deleted_jobs)
    return [it.name for it in purged if state.job_named(it.name) is not None]


def _stored_name(state: ClusterState, job_id: str) -> str:
    job = state.jobs.get(job_id)
    return job.name if job else ""


def _upstream_first(jobs: Collection[DeletedJob]) -> list[DeletedJob]:
    by_id = {it.job.id: it for it in jobs}
    ids = {it.job.name: it.job.id for it in jobs}

    def upstream_of(job_id: str) -> list[str]:
        return [ids[name] for name in by_id[job_id].job.spec.upstream_jobs if name in ids]

    return [by_id[job_id] for job_id in upstream_first(by_id, upstream_of)]


def _named(spec: JobSpec, name: str) -> JobSpec:
    """Return the definition with another name, if one is given. Raises Invalid."""
    if not name:
        return spec
    name = composed(read_job_fields({"name": name, "script": "true"}).name)
    # The job may wait for its own previous date.
    return msgspec.structs.replace(spec.with_upstream_renamed({spec.name: name}), name=name)


def _require_upstream(
    state: ClusterState, caller: Caller, deleted: DeletedJob, accepted: Collection[str]
) -> None:
    """Raise Conflict if an upstream job stays deleted: the job would run after another, or never."""
    for link in deleted.upstream:
        upstream = state.deleted_jobs.get(link.id)
        if upstream is None or link.id in accepted or link.name in deleted.job.rights.suspended:
            continue
        if sees(caller, upstream.job):
            hint = "Restore the upstream job first, or both together."
            if state.job_named(link.name) is not None:
                hint = (
                    f"Another job has its name. First run `croncord job restore {link.id} --as "
                    f"NAME`, or `croncord job purge {link.id}` to depend on the other job."
                )
            raise Conflict(f"the upstream job {upstream.job.name!r} is also deleted", hint=hint)


def _explained(caller: Caller, deleted: DeletedJob, error: CronCordError) -> CronCordError:
    """Return the error of saving the job with a next step that is possible for a deleted job."""
    if isinstance(error, NameTaken):
        return NameTaken(
            error.message,
            hint="Rename that job, or restore this one under another name: on its page, or with "
            f"`croncord job restore {deleted.job.id} --as NAME`.",
        )
    if isinstance(error, Forbidden):
        return Forbidden(error.message, hint="Ask an admin to restore the job.")
    if not isinstance(error, Invalid) or error.errors[0].field == "name":
        return error
    field = error.errors[0].field
    if field in ("after", "wait_for") and not _sees_upstream(caller, deleted):
        return Conflict(
            "the job depends on a job that you cannot access", hint="Ask an admin to restore it."
        )
    copy = "You can also copy the definition into a new job."
    if step := _MISSING_OBJECTS.get(field):
        return Conflict(error.message, hint=f"{step} Then restore the job again. {copy}")
    return Conflict(error.message, hint="Copy the definition into a new job, and correct it there.")


def _sees_upstream(caller: Caller, deleted: DeletedJob) -> bool:
    return all(sees_tags(caller, it.tags) for it in deleted.upstream)


def _affected(
    state: ClusterState, caller: Caller, job: Job, replaced: Sequence[str] = ()
) -> ops.AffectedJob:
    others = (
        f"The upstream job {name!r} is now another job of that name."
        for name in replaced
        if name in job.spec.upstream_jobs and name not in job.rights.suspended
    )
    turned_off = turned_off_warnings(state, caller, job.spec, job, job.updated_at)
    warnings = [*others, *turned_off, *_warnings(state, job)]
    return ops.AffectedJob(id=job.id, name=job.name, warnings=warnings)


def _warnings(state: ClusterState, job: Job) -> Iterator[str]:
    if down_owners(state, job.id):  # a node that is up confirms within a second
        yield from contact_warnings(state, job)
    if job.spec.paused:
        yield handover_text(state, job) or "The job is still paused."
    if state.addresses.get(job.id):
        yield "The job's webhooks and ping URLs work again."
    if any(state.job_named(name) is None for name in job.spec.upstream_jobs):
        yield "An upstream job no longer exists."
    if state.downstream_jobs(job.name, with_suspended=True) != state.downstream_jobs(job.name):
        yield "The dependency of a downstream job on this job is still suspended."
    record = MANAGED_JOBS.of(state).get(job.id)
    if record is not None and record.is_orphaned:
        yield f"Source {record.source} no longer defines the job, so it is an orphan."
