# Replicated state: CONTRIBUTING.md says how to change it.
"""Keeps autonomous jobs free of dependent jobs, which need the cluster."""

from collections.abc import Collection
from typing import Never

from msgspec.structs import replace

from croncord.domain.model import Job, JobSpec
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.command import AuditText, Command
from croncord.state.deleted_jobs import job_event
from croncord.state.state import ClusterState, Outcome, StepReport, refuse


def dependents(state: ClusterState, spec: JobSpec, old: Job | None) -> list[Job]:
    """Return the jobs that will run after this one. They follow a rename."""
    former = state.jobs_after(old.name) if old and old.name != spec.name else []
    return [*state.jobs_after(spec.name), *former]


def autonomous_upstream(
    state: ClusterState, spec: JobSpec, suspended: Collection[str]
) -> list[Job]:
    names = dict.fromkeys(it.job for it in spec.after if it.job not in suspended)
    return [job for job in map(state.job_named, names) if job and job.spec.autonomous]


def refuse_dependency(
    state: ClusterState, spec: JobSpec, old: Job | None, suspended: Collection[str]
) -> Outcome[Never] | None:
    if spec.autonomous and dependents(state, spec, old):
        return refuse("autonomous", "another job has this one in `after`", "autonomous")
    for job in autonomous_upstream(state, spec, suspended):
        if job.id not in ADOPTIONS.of(state):
            return refuse("autonomous", f"job {job.name!r} is autonomous", "after")
    return None


def turn_off_upstream(state: ClusterState, job: Job, command: Command) -> tuple[StepReport, ...]:
    """Save a version without `autonomous` of each adopted job that this one runs after."""
    reports = []
    for old in autonomous_upstream(state, job.spec, job.rights.suspended):
        new = replace(
            old,
            spec=replace(old.spec, autonomous=False),
            version=old.version + 1,
            updated_at=command.at,
            updated_by=command.by,
        )
        state.put_job(new)
        state.put_version(new)
        detail = f"version {new.version}: autonomous True → False, for a dependent job"
        text = AuditText("job.edit", f"job:{new.name}", detail, new.id)
        reports.append(StepReport(text, (job_event(new, "saved"),)))
    return tuple(reports)
