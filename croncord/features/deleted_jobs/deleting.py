"""Deleting jobs: downstream jobs first, and all of them or none."""

import secrets
from collections.abc import Sequence
from itertools import accumulate
from typing import NamedTuple

from croncord.clock.pacing import paced
from croncord.domain.deleted_job import DELETED_JOBS_MAX, DELETED_SCRIPT_CHARACTERS_MAX, KEPT_FOR
from croncord.domain.jobs.dependency_order import upstream_first
from croncord.domain.model import Job
from croncord.errors import VersionChanged
from croncord.features.deleted_jobs import operations as ops
from croncord.features.deleted_jobs.changes import Rejection, commit_parts, require_none
from croncord.service import Caller, Services
from croncord.service.adoption_status import deletion_warnings
from croncord.service.autonomous.nodes import contact_warnings, unconfirmed_jobs
from croncord.service.jobs.check import REJECTIONS
from croncord.service.jobs.dry_run import JobDraft
from croncord.service.jobs.saving import delete_job
from croncord.service.lookup import DeletedJobs, find_job
from croncord.service.plans.commit import Delete, commit_changes, in_parts
from croncord.state.jobs import DeleteJob
from croncord.state.plans.batch import ApplyJobs
from croncord.state.state import ClusterState
from croncord.text.format import count


class DeletionPlan(NamedTuple):
    body: ops.DeletionBody
    jobs: list[Job]
    """In the order of deletion."""
    rejections: list[Rejection]


class Deleter:
    def __init__(self, services: Services) -> None:
        self._cluster = services.state_client
        self._patterns = services.patterns

    async def delete(self, caller: Caller, body: ops.DeletionBody) -> ops.DeletionResult:
        caller.require_some_job("edit")
        state = await self._cluster.read()
        if not body.dry_run and self._is_repeated(body):
            deleted = DeletedJobs(state, caller)
            found = filter(None, (deleted.newest(ref) for ref in dict.fromkeys(body.jobs)))
            return _result(state, caller, [it.job for it in found], total=len(set(body.jobs)))
        plan = await self.plan(caller, body)
        require_none(plan.rejections, is_single=len(body.jobs) == 1)
        return self.preview(caller, plan) if body.dry_run else await self.commit(caller, plan)

    async def plan(self, caller: Caller, body: ops.DeletionBody) -> DeletionPlan:
        """Check each deletion on top of the earlier ones. Call after a read. Raises NotFound."""
        state = self._cluster.state
        found = {ref: find_job(state, caller, ref) async for ref in paced(body.jobs)}
        expected = {found[ref].id: it for ref, it in body.versions.items() if ref in found}
        jobs = _downstream_first(list(found.values()))
        draft = JobDraft(self._cluster, self._patterns, caller, is_strict=True)
        rejections = []
        async for job in paced(jobs):
            try:
                _require_version(job, expected.get(job.id, job.version))
                await draft.delete(job.id)
            except REJECTIONS as error:
                rejections.append(Rejection(job, error))
        return DeletionPlan(body, jobs, rejections)

    def preview(self, caller: Caller, plan: DeletionPlan) -> ops.DeletionResult:
        state = self._cluster.state
        total = len(plan.jobs)
        kept = _fitting(plan.jobs)
        undo = undo_text(caller, plan.jobs, total, kept)
        if kept and _displaces_others(state, plan.jobs):
            undo += " The jobs that were deleted earliest are purged to make room."
        items = [_affected(state, job) for job in plan.jobs]
        return ops.DeletionResult(items=items, deletion=None, restorable=kept, undo=undo)

    async def commit(self, caller: Caller, plan: DeletionPlan) -> ops.DeletionResult:
        cluster = self._cluster
        body = plan.body
        deletion = secrets.token_hex(6)

        async def delete_all(jobs: Sequence[Job]) -> None:
            changes = [Delete(it.id, it.version, body.kill, deletion) for it in jobs]
            await commit_changes(cluster, self._patterns, caller, changes)

        async def delete_one(jobs: Sequence[Job]) -> None:
            version = jobs[0].version if body.versions else None
            await delete_job(cluster, caller, jobs[0].id, kill=body.kill, expect_version=version)

        if self._is_batch(body):
            await commit_parts(in_parts(plan.jobs), delete_all, "deleted")
        else:
            await commit_parts([[job] for job in plan.jobs], delete_one, "deleted")
        await unconfirmed_jobs(cluster, caller, [it.id for it in plan.jobs])
        return _result(cluster.state, caller, plan.jobs, total=len(plan.jobs))

    def _is_batch(self, body: ops.DeletionBody) -> bool:
        return len(body.jobs) > 1

    def _is_repeated(self, body: ops.DeletionBody) -> bool:
        if self._is_batch(body):
            return self._cluster.original_outcome(ApplyJobs) is not None
        return self._cluster.original_outcome(DeleteJob) is not None


def undo_text(caller: Caller, jobs: Sequence[Job], total: int, kept: int) -> str:
    """Say whether a deletion of `total` jobs can be undone, if the cluster keeps `kept` of them."""
    if kept == total and all(caller.may_define(it.spec) for it in jobs):
        return f"The deletion can be undone for {KEPT_FOR.days} days."
    if kept == total:
        return (
            f"An admin can undo the deletion for {KEPT_FOR.days} days. You cannot, because your "
            f"grants do not allow the Unix user or the nodes of {'the' if total == 1 else 'every'} job."
        )
    return (
        f"The deletion of {count(total - kept, 'job')} cannot be undone, because the cluster keeps "
        f"at most {DELETED_JOBS_MAX:,} deleted jobs with "
        f"{DELETED_SCRIPT_CHARACTERS_MAX // 2**20} MiB of scripts."
    )


def _downstream_first(jobs: Sequence[Job]) -> list[Job]:
    by_name = {job.name: job for job in jobs}

    def upstream_of(name: str) -> list[str]:
        return [it for it in by_name[name].spec.upstream_jobs if it in by_name]

    return [by_name[name] for name in reversed(upstream_first(reversed(by_name), upstream_of))]


def _require_version(job: Job, expected: int) -> None:
    if job.version != expected:
        raise VersionChanged(
            f"the job is at version {job.version}, not {expected}",
            hint="Review the job, and then delete it again.",
        )


def _fitting(jobs: Sequence[Job]) -> int:
    """Return how many of the jobs the cluster can keep. It keeps those that are deleted last."""
    sizes = accumulate(len(job.spec.script) for job in reversed(jobs[-DELETED_JOBS_MAX:]))
    return sum(size <= DELETED_SCRIPT_CHARACTERS_MAX for size in sizes)


def _displaces_others(state: ClusterState, jobs: Sequence[Job]) -> bool:
    earlier = [it.job for it in state.deleted_jobs.values()]
    return bool(earlier) and _fitting([*earlier, *jobs]) < len(earlier) + len(jobs)


def _result(
    state: ClusterState, caller: Caller, jobs: Sequence[Job], *, total: int
) -> ops.DeletionResult:
    kept = [it for job in jobs if (it := state.deleted_jobs.get(job.id))]
    return ops.DeletionResult(
        items=[_affected(state, job) for job in jobs],
        deletion=kept[0].deletion if kept else None,
        restorable=len(kept),
        undo=undo_text(caller, jobs, total, len(kept)),
    )


def _affected(state: ClusterState, job: Job) -> ops.AffectedJob:
    running = sum(run.kill is None for run in state.runs_with_node(job.id))
    warnings = [f"{count(running, 'run is', 'runs are')} {ops.STILL_ACTIVE}"] if running else []
    warnings += deletion_warnings(state, job)
    warnings += contact_warnings(state, job)
    return ops.AffectedJob(id=job.id, name=job.name, warnings=warnings)
