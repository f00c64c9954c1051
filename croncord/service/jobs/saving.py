"""Saving and deleting a job, with all checks. Dry runs use the same code on a draft of the state."""

from collections.abc import Callable
from datetime import datetime
from typing import Protocol

from croncord.domain.feature_level import Rule
from croncord.domain.jobs.parameters import preset_values
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, JobRights, JobSpec
from croncord.errors import Invalid
from croncord.service.auth.approval_permissions import require_change, require_deletion
from croncord.service.auth.dependency_permissions import DependencyRights, suspended_by_deletion
from croncord.service.auth.job_permissions import require_definition
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redacted_errors, with_hidden_upstream
from croncord.service.lookup import new_value_errors, normalize_names
from croncord.service.patterns import PatternChecker
from croncord.service.state_client import StateClient
from croncord.state.business_days import JobMove, calendar_revision, can_move
from croncord.state.command import Command
from croncord.state.jobs import DeleteJob, PutJob
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState


class JobStore(Protocol):
    """The replicated state, or a draft of it."""

    @property
    def state(self) -> ClusterState:
        """The current state. Read only."""

    async def propose(self, build: Callable[[datetime], Command[Job]]) -> Job:
        """Apply a command and return its value. Raises the matching error if it is rejected."""


async def save_job(
    store: JobStore,
    patterns: PatternChecker,
    caller: Caller,
    job_id: str,
    spec: JobSpec,
    *,
    expect_version: int | None,
    cluster: StateClient,
) -> Job:
    """Create (`expect_version` 0) or replace a job. Raises Forbidden, Invalid and Conflict.

    Nodes, grants and secrets are read from `cluster`, because a draft has no copy of them all.
    """
    _allowed(store.state, cluster, caller, spec, job_id)
    if errors := await patterns.value_errors(caller, preset_values(spec)):
        raise Invalid(errors)
    # Tags may have changed while the pattern checks were queued.
    spec, rights = _allowed(store.state, cluster, caller, spec, job_id)

    def command(at: datetime) -> PutJob:
        old = store.state.jobs.get(job_id)
        require_change(caller, old, spec)
        dependencies = DependencyRights(store.state, cluster.state, caller)
        timetable = Timetable.rescheduled(spec, old, store.state.calendars, at, job_id)
        move = JobMove.of(store.state, old, timetable.job) if old and can_move(old.spec) else None
        return PutJob(
            at=at,
            by=caller.name,
            job_id=job_id,
            spec=spec,
            next_due=timetable.job.next_due,
            decided_until=old.decided_until
            if old and store.state.has(Rule.SAVE_CHECKS_PROGRESS)
            else None,
            calendar_revision=calendar_revision(store.state, spec),
            move=move,
            expect_version=expect_version,
            must_exist=expect_version != 0,
            needs_own_user=rights.needs_own_user,
            foreign_tags=rights.foreign_tags,
            resumes=dependencies.resumed(spec, old),
            keeps_downstream=dependencies.kept_downstream(spec, old),
            override=_override(store.state, caller, job_id),
        )

    with redacted_errors(store.state, caller, job_id, spec):
        job: Job = await store.propose(command)
    return job


async def delete_job(
    store: JobStore,
    caller: Caller,
    job_id: str,
    *,
    kill: bool = False,
    expect_version: int | None = None,
) -> None:
    """Delete a job that the caller may edit. Raises Forbidden and Conflict."""
    require_deletion(caller, store.state.jobs.get(job_id))
    with redacted_errors(store.state, caller, job_id):
        await store.propose(
            lambda at: DeleteJob(
                at=at,
                by=caller.name,
                job_id=job_id,
                kill=kill,
                expect_version=expect_version,
                suspends=suspended_by_deletion(store.state, caller, job_id),
                override=_override(store.state, caller, job_id),
            )
        )


def _override(state: ClusterState, caller: Caller, job_id: str) -> str:
    return caller.override if job_id in MANAGED_JOBS.of(state) else ""


def _allowed(
    state: ClusterState, cluster: StateClient, caller: Caller, spec: JobSpec, job_id: str
) -> tuple[JobSpec, JobRights]:
    """Return the definition as it is saved, and its rights. Raises Forbidden and Invalid."""
    old = state.jobs.get(job_id)
    if old is not None:
        caller.require_job("edit", old.spec.tags)
        spec = with_hidden_upstream(state, caller, spec, old)
    spec = normalize_names(spec, old)
    rights = require_definition(cluster, caller, spec, old)
    DependencyRights(state, cluster.state, caller).require(spec, old)
    if errors := list(new_value_errors(spec, old)):
        raise Invalid(errors)
    return spec, rights
