"""The value of `autonomous` that a save gives a job.

Adoption sets the field unasked. On an adopted job it must therefore never prevent a change, and a
definition that omits it must not remove it.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.delegation import cluster_fields
from croncord.domain.model import Job, JobSpec
from croncord.errors import FieldError, Invalid
from croncord.operations.jobs import UnconfirmedJob, unconfirmed_text
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees
from croncord.service.autonomous.nodes import down_owners
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.delegations.qualifying import dependents
from croncord.state.state import ClusterState

_WARN_FOR: Final = timedelta(days=1)


def as_saved(state: ClusterState, job_id: str, spec: JobSpec, *, has_dependents: bool) -> JobSpec:
    if job_id in ADOPTIONS.of(state) and (has_dependents or cluster_fields(spec)):
        return replace(spec, autonomous=False)
    return spec


def require_qualified(state: ClusterState, spec: JobSpec, old: Job | None) -> None:
    """Raise Invalid with everything that keeps the job from being autonomous."""
    causes = dict.fromkeys(cluster_fields(spec), "this value needs the cluster")
    if "target" in causes:
        causes["target.nodes"] = "needs exactly one node, or every_node, in an autonomous job"
        del causes["target"]
    if dependents(state, spec, old):
        causes["autonomous"] = "another job has this one in `after`, which needs the cluster"
    if causes:
        step = "change that, or turn off autonomous (--no-autonomous)"
        raise Invalid([FieldError(field, f"{text}; {step}") for field, text in causes.items()])


def turned_off_warnings(
    state: ClusterState, caller: Caller, spec: JobSpec, old: Job | None, now: datetime
) -> Iterator[str]:
    """Warn of jobs that this definition makes depend on the cluster, or has recently done so."""
    if old and (spec.autonomous or _was_autonomous(state, old, now)):
        causes = cluster_fields(spec) + ["a dependent job"] * bool(dependents(state, spec, old))
        if causes and old.id in ADOPTIONS.of(state):
            yield (
                f"This job is no longer autonomous, because of {', '.join(causes)}. It does not "
                "start without the cluster."
            )
        elif old.spec.autonomous and not spec.autonomous:
            yield "This change turns off autonomous, so the job does not start without the cluster."
    for job in map(state.job_named, dict.fromkeys(it.job for it in spec.after)):
        is_adopted = job and sees(caller, job) and job.id in ADOPTIONS.of(state)
        if job and is_adopted and _was_autonomous(state, job, now):
            yield (
                f"Job {job.name!r} is no longer autonomous, because this job runs after it. It does "
                "not start without the cluster. An autonomous job can be awaited with wait_for."
            )
            if down := down_owners(state, job.id):
                yield unconfirmed_text([UnconfirmedJob(id=job.id, name=job.name, nodes=down)])


def _was_autonomous(state: ClusterState, job: Job, now: datetime) -> bool:
    is_recent = job.id in ADOPTIONS.of(state) and now - job.updated_at < _WARN_FOR
    previous = state.job_version(job.id, job.version - 1) if is_recent else None
    return job.spec.autonomous or bool(previous and previous.spec.autonomous)
