"""Visibility of jobs, and through them of runs, logs, events and audit entries.

`sees_tags` decides, and the other functions apply it. No other module contains a read check.
"""

from collections.abc import Collection, Hashable

from croncord.domain.model import Job
from croncord.service.auth.approval_permissions import may_replace_script
from croncord.service.auth.rbac import Caller
from croncord.state.state import ClusterState


def tags_for_visibility(caller: Caller) -> tuple[str, ...]:
    """Return tags with which a job is visible to the caller."""
    return tuple(caller.granted_tags or ())


def visibility_key(caller: Caller) -> Hashable:
    """Return a cache key that only callers who see the same jobs and credentials share."""
    if caller.only_plans or not caller.may_some_job("edit"):
        return caller.granted_tags, None
    editing = tuple(it for it in caller.grants if it.role == "operator")
    return caller.granted_tags, caller.role, editing, caller.is_at_level_7


def sees_credentials(caller: Caller, job: Job | None) -> bool:
    """Whether a job's recognized credentials are shown: only to those who may replace its script.

    For a missing job, None, that takes the right to all jobs.
    """
    if caller.only_plans:
        return False
    if job is None:
        return caller.has_admin_role and caller.may_job("edit", ())
    return may_replace_script(caller, job)


def sees_tags(caller: Caller, tags: Collection[str]) -> bool:
    """Whether a job with these tags is visible. Every role and every scope allows reading."""
    granted = caller.granted_tags
    return granted is None or not granted.isdisjoint(tags)


def sees_all(caller: Caller) -> bool:
    """Whether no job can be hidden. A job without tags is the least visible one."""
    return sees_tags(caller, ())


def sees(caller: Caller, job: Job | None) -> bool:
    """Whether the job is visible. A missing job, None, counts as one without tags.

    A caller that is restricted to tags therefore cannot see the runs of purged jobs, or other
    users' test runs of unsaved scripts.
    """
    return sees_tags(caller, () if job is None else job.spec.tags)


def job_of(state: ClusterState, job_id: str) -> Job | None:
    """Return the job that decides access to its runs. A deleted one does until it is purged."""
    if job := state.jobs.get(job_id):
        return job
    deleted = state.deleted_jobs.get(job_id)
    return deleted.job if deleted else None


def tags_of(state: ClusterState, job_id: str) -> Collection[str]:
    job = job_of(state, job_id)
    return job.spec.tags if job else ()


def sees_job_id(state: ClusterState, caller: Caller, job_id: str) -> bool:
    # The first test saves a lookup for each row of a list.
    return caller.granted_tags is None or sees_tags(caller, tags_of(state, job_id))


def visible_job_ids(state: ClusterState, caller: Caller) -> frozenset[str] | None:
    """Return the IDs of the visible existing jobs, from the tag index; None for all jobs."""
    granted = caller.granted_tags
    return None if granted is None else state.tagged.with_any(granted)
