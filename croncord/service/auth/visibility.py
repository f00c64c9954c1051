"""Visibility of jobs, and through them of runs, logs, events and audit entries.

`sees_tags` decides, and the other functions apply it. No other module contains a read check.
"""

from collections.abc import Collection

from croncord.domain.model import Job
from croncord.service.auth.rbac import Caller
from croncord.state.state import ClusterState


def tags_for_visibility(caller: Caller) -> tuple[str, ...]:
    """Return tags with which a job is visible to the caller."""
    return tuple(caller.granted_tags or ())


def sees_tags(caller: Caller, tags: Collection[str]) -> bool:
    """Whether a job with these tags is visible. Every role and every scope allows reading."""
    granted = caller.granted_tags
    return granted is None or not granted.isdisjoint(tags)


def sees_all(caller: Caller) -> bool:
    """Whether no job can be hidden. A job without tags is the least visible one."""
    return sees_tags(caller, ())


def sees(caller: Caller, job: Job | None) -> bool:
    """Whether the job is visible. A deleted job, None, counts as one without tags."""
    return sees_tags(caller, () if job is None else job.spec.tags)


def sees_job_id(state: ClusterState, caller: Caller, job_id: str) -> bool:
    # The first test saves a lookup for each row of a list.
    return caller.granted_tags is None or sees(caller, state.jobs.get(job_id))


def visible_job_ids(state: ClusterState, caller: Caller) -> frozenset[str] | None:
    """Return the IDs of the visible jobs, from the tag index; None for all jobs."""
    granted = caller.granted_tags
    return None if granted is None else state.tagged.with_any(granted)
