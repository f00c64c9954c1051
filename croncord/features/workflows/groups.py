"""Workflows as connected groups of jobs. A job that the caller cannot see connects nothing."""

from collections.abc import Sequence

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.jobs.dependency_order import upstream_first
from croncord.domain.model import Job
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees
from croncord.service.lookup import seen_jobs
from croncord.state.state import ClusterState


def upstream_names(job: Job) -> list[str]:
    """Return the names in a job's dependencies, except for suspended ones."""
    return [entry.job for entry in job.spec.after if entry.job not in job.rights.suspended]


def neighbors(state: ClusterState, caller: Caller, job: Job) -> tuple[list[Job], list[Job]]:
    """Return the visible jobs directly upstream and directly downstream."""
    upstream = map(state.job_named, dict.fromkeys(upstream_names(job)))
    return (
        [it for it in upstream if it is not None and sees(caller, it)],
        [it for it in state.jobs_after(job.name) if sees(caller, it)],
    )


async def group_of(state: ClusterState, caller: Caller, job: Job) -> list[Job]:
    """Return the job and all jobs connected to it, upstream jobs first."""
    found = {job.id: job}
    todo = [job]
    while todo:
        await checkpoint()
        upstream, downstream = neighbors(state, caller, todo.pop())
        fresh = {it.id: it for it in (*upstream, *downstream) if it.id not in found}
        found |= fresh
        todo += fresh.values()
    return in_dependency_order([*found.values()])


def in_dependency_order(jobs: Sequence[Job]) -> list[Job]:
    """Put upstream jobs first, and otherwise older ones, so that a new step moves no others."""
    named = {job.name: job for job in sorted(jobs, key=lambda job: (job.created_at, job.name))}
    names = upstream_first(named, lambda it: filter(named.__contains__, upstream_names(named[it])))
    return [named[name] for name in names]


async def all_groups(state: ClusterState, caller: Caller) -> list[list[Job]]:
    """Return the groups that have at least two jobs."""
    groups = []
    grouped: set[str] = set()
    async for job in paced(seen_jobs(state, caller)):
        if job.spec.after and job.id not in grouped:
            groups.append(await group_of(state, caller, job))
            grouped.update(it.id for it in groups[-1])
    return [group for group in groups if len(group) > 1]
