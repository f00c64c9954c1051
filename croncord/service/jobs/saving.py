"""Saving and deleting a job, with all checks. Dry runs use the same code on a draft of the state."""

from collections.abc import Callable
from datetime import datetime
from typing import Protocol

from msgspec.structs import replace

from croncord.domain.deleted_job import DeletedJob
from croncord.domain.jobs.parameters import preset_values
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, JobRights, JobSpec
from croncord.errors import Invalid
from croncord.operations import Json
from croncord.service.auth.approval_permissions import require_change, require_deletion
from croncord.service.auth.dependency_permissions import (
    DependencyRights,
    suspended_by_deletion,
    with_authorized_upstream,
)
from croncord.service.auth.job_permissions import require_definition, require_takeover
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import redacted_errors, with_hidden_upstream
from croncord.service.auth.variable_permissions import require_scheduled_values
from croncord.service.autonomous.definitions import as_saved, require_qualified
from croncord.service.jobs.past_times import require_still_future
from croncord.service.lookup import new_value_errors, normalize_names
from croncord.service.patterns import PatternChecker
from croncord.service.state_client import StateClient
from croncord.state.adoptions.table import ADOPTIONS, is_left_to_host
from croncord.state.business_days import JobMove, calendar_revision, can_move
from croncord.state.command import Command
from croncord.state.delegations.qualifying import dependents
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
    keeps_paused: bool = False,
) -> Job:
    """Create (`expect_version` 0) or replace a job. Raises Forbidden, Invalid and Conflict.

    Creating a job with the ID of a deleted one restores that.
    Nodes, grants and secrets are read from `cluster`, because a draft has no copy of them all.
    """
    began_at = cluster.now()
    _allowed(store.state, cluster, caller, spec, job_id)
    if errors := await patterns.value_errors(caller, preset_values(spec)):
        raise Invalid(errors)
    # Tags may have changed while the pattern checks were queued.
    spec, rights = _allowed(store.state, cluster, caller, spec, job_id)

    def command(at: datetime) -> PutJob:
        old = store.state.jobs.get(job_id)
        deleted = store.state.deleted_jobs.get(job_id)
        earlier = deleted.job if deleted else old
        require_change(caller, earlier, spec)
        require_still_future(spec, earlier, began_at, at)
        dependencies = DependencyRights(store.state, cluster.state, caller)
        dependencies.require_upstream_edits(spec, earlier)
        restores = deleted is not None and expect_version == 0
        timetable = timetable_after_save(store.state, job_id, spec, at, restores=restores)
        move = JobMove.of(store.state, old, timetable.job) if old and can_move(old.spec) else None
        return PutJob(
            at=at,
            by=caller.name,
            job_id=job_id,
            spec=replace(spec, paused=old.spec.paused) if old and keeps_paused else spec,
            keeps_paused=keeps_paused,
            next_due=timetable.job.next_due,
            decided_until=old.decided_until if old else None,
            calendar_revision=calendar_revision(store.state, spec),
            move=move,
            expect_version=expect_version,
            must_exist=expect_version != 0,
            restores=restores,
            needs_own_user=rights.needs_own_user,
            foreign_tags=rights.foreign_tags,
            resumes=dependencies.resumed(spec, earlier),
            keeps_downstream=dependencies.kept_downstream(spec, old),
            override=_override(store.state, caller, job_id),
        )

    with redacted_errors(store.state, caller, job_id, spec):
        job: Job = await store.propose(command)
    return job


def with_omitted(state: ClusterState, spec: JobSpec, fields: Json, old: Job | None) -> JobSpec:
    """Complete a whole definition, which was read from `fields`, with what nobody asked for.

    Adoption sets `autonomous`, and the upgrade to level 8 sets `user`.
    """
    if old is None:
        return spec
    if "autonomous" not in fields and old.id in ADOPTIONS.of(state):
        spec = replace(spec, autonomous=old.spec.autonomous)
    if old.rights.kept_root and not (spec.user or spec.heartbeat):
        spec = replace(spec, user=old.spec.user)
    return spec


def timetable_after_save(
    state: ClusterState, job_id: str, spec: JobSpec, at: datetime, *, restores: bool
) -> Timetable:
    """Return the timetable of a job that is created, restored or given another timing then."""
    if restores and (deleted := state.deleted_jobs.get(job_id)):
        return Timetable.restored(spec, deleted.job_at(at), state.calendars, at)
    return Timetable.rescheduled(spec, state.jobs.get(job_id), state.calendars, at, job_id)


def restorable_spec(state: ClusterState, deleted: DeletedJob) -> JobSpec:
    """Return a deleted job's definition, with the current names of its upstream jobs."""
    suspended = deleted.job.rights.suspended  # a new name would end the suspension
    found = (
        (it.name, state.jobs.get(it.id)) for it in deleted.upstream if it.name not in suspended
    )
    spec = deleted.job.spec.with_upstream_renamed({name: it.name for name, it in found if it})
    # The entry may have been released since the deletion.
    return replace(spec, paused=True) if is_left_to_host(state, deleted.job.id) else spec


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
    old = authorized = state.jobs.get(job_id)
    if deleted := state.deleted_jobs.get(job_id):
        old = deleted.job
        authorized = with_authorized_upstream(cluster.state, deleted)
    if authorized is not None:
        caller.require_job("edit", authorized.spec.tags)
        spec = with_hidden_upstream(state, caller, spec, authorized)
    spec = normalize_names(spec, old)
    current = state.jobs.get(job_id)
    if spec.autonomous:
        has_dependents = bool(dependents(state, spec, current))
        spec = as_saved(cluster.state, job_id, spec, has_dependents=has_dependents)
    rights = require_definition(cluster, caller, spec, old)
    if old is not None:
        require_takeover(cluster.state, caller, old)
    # An undo is no review, even under another name. A source brings its own definition.
    if deleted is not None and not caller.source_name:
        rights = rights.with_restrictions_of(deleted.job.rights)
    dependencies = DependencyRights(state, cluster.state, caller)
    dependencies.require(spec, authorized)
    dependencies.require_name(spec, old)
    if old is not None:
        require_scheduled_values(cluster, caller, spec, old)
    if errors := list(new_value_errors(spec, old)):
        raise Invalid(errors)
    if spec.autonomous:
        require_qualified(state, spec, current)
    return spec, rights
