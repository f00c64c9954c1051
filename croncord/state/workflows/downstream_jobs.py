# Replicated state: CONTRIBUTING.md says how to change it.
"""What renaming, deleting or restoring a job means for the jobs that depend on it."""

from collections.abc import Collection

import msgspec

from croncord.domain.deleted_job import DeletedJob
from croncord.domain.model import Job, join_names
from croncord.state.command import Command
from croncord.state.sources.managed_jobs import track_edit
from croncord.state.state import ClusterState


def resume_downstream(state: ClusterState, deleted: DeletedJob, job: Job) -> None:
    """End the suspensions that the deletion caused, where both jobs still belong to the same teams."""
    if (job.name, job.spec.tags) != (deleted.job.name, deleted.job.spec.tags):
        return
    for link in deleted.suspended:
        downstream = state.jobs.get(link.id)
        if downstream is not None and link.has_same_access(downstream):
            state.put_job(_with_suspended(downstream, {*downstream.rights.suspended} - {job.name}))


def suspend_downstream(state: ClusterState, upstream: Job, job_ids: Collection[str]) -> list[Job]:
    """Suspend the dependency of these jobs on the upstream job. Return those that had one."""
    jobs = [job for job in state.downstream_jobs(upstream.name) if job.id in job_ids]
    for job in jobs:
        state.put_job(_with_suspended(job, {*job.rights.suspended, upstream.name}))
    return jobs


def _with_suspended(job: Job, names: Collection[str]) -> Job:
    rights = msgspec.structs.replace(job.rights, suspended=tuple(sorted(names)))
    return msgspec.structs.replace(job, rights=rights)


def rename_in_downstream(state: ClusterState, old: str, new: str, command: Command) -> None:
    """Save a new version of each job that depends on a renamed job."""
    for job in state.downstream_jobs(old, with_suspended=True):
        after = tuple(
            msgspec.structs.replace(entry, job=new) if entry.job == old else entry
            for entry in job.spec.after
        )
        wait_for = tuple(
            msgspec.structs.replace(it, job=new) if it.job == old else it
            for it in job.spec.wait_for
        )
        changed = msgspec.structs.replace(
            _with_suspended(job, {new if name == old else name for name in job.rights.suspended}),
            spec=msgspec.structs.replace(
                job.spec.with_item_source([old], new), after=after, wait_for=wait_for
            ),
            version=job.version + 1,
            updated_at=command.at,
            updated_by=command.by,
        )
        state.put_job(changed)
        state.put_version(changed)
        track_edit(state, job, changed.spec, command, "an upstream job was renamed")


def downstream_clause(state: ClusterState, job: Job, ignored_ids: Collection[str] = ()) -> str:
    """Return a clause that names the job's downstream jobs; empty if it has none."""
    names = [each.name for each in state.downstream_jobs(job.name) if each.id not in ignored_ids]
    if not names:
        return ""
    s = "s" if len(names) == 1 else ""
    noun = "job " if len(names) == 1 else "jobs "
    return f"{noun}{join_names(names)} depend{s} on {job.name!r}"
