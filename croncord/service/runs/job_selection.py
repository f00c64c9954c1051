"""The jobs that a run list or a log search covers: by ID, name, part of a name and tags."""

from typing import NamedTuple

from croncord.clock.pacing import paced
from croncord.operations.runs import JobFilterInput
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees, sees_all, sees_job_id
from croncord.service.lookup import job_ids_with_tags, jobs_named_like, search_key
from croncord.service.runs.history import job_ids_of
from croncord.state.state import ClusterState


class JobSelection(NamedTuple):
    job: str
    """The name or ID of one job; empty for all of `job_ids`."""
    job_ids: frozenset[str] | None
    """None for all jobs."""


async def select_jobs(state: ClusterState, caller: Caller, query: JobFilterInput) -> JobSelection:
    job_ids = job_ids_with_tags(state, caller, query.tag)
    if not query.tag and (deleted := _visible_deleted(state, caller, query.job)):
        return JobSelection(query.job, deleted)
    if not query.job or query.job_match == "exact" or _is_exact(state, caller, query.job):
        return JobSelection(query.job, job_ids)
    found = {job.id async for job in jobs_named_like(state, job_ids, query.job)}
    if job_ids is None:
        part = search_key(query.job)
        async for name, ids in paced(list(state.deleted.items())):
            found.update(ids if part in name.casefold() else ())
    # Without a match, the text may still be the ID of a deleted job.
    return JobSelection("", frozenset(found)) if found else JobSelection(query.job, job_ids)


def _visible_deleted(state: ClusterState, caller: Caller, ref: str) -> frozenset[str]:
    """Return the deleted jobs that `ref` names for a limited caller. The tag index lacks them."""
    if sees_all(caller):
        return frozenset()
    job_ids = (it for it in job_ids_of(state, ref) if it in state.deleted_jobs)
    return frozenset(it for it in job_ids if sees_job_id(state, caller, it))


def _is_exact(state: ClusterState, caller: Caller, ref: str) -> bool:
    job = state.jobs.get(ref) or state.job_named(ref)
    return sees(caller, job) if job else ref in state.deleted and sees_all(caller)
