"""Saving and deleting a job, with all checks. Dry runs use the same code on a draft of the state."""

from collections.abc import Callable
from datetime import datetime
from typing import Any, Protocol

from croncord.domain.model import Job, JobSpec
from croncord.domain.parameters import preset_values
from croncord.domain.ticks import first_undecided
from croncord.errors import Invalid
from croncord.service.approval_guards import require_change, require_deletion
from croncord.service.caller import Caller
from croncord.service.hidden_jobs import refused_in_reach, with_hidden_upstream
from croncord.service.lookup import naming_errors, plainly_named, require_definition
from croncord.service.patterns import PatternChecker
from croncord.state.commands import AnyCommand, DeleteJob, PutJob
from croncord.state.state import ClusterState


class JobStore(Protocol):
    """The replicated state, or a draft of it."""

    @property
    def state(self) -> ClusterState:
        """The current state. Read only."""

    async def propose(self, build: Callable[[datetime], AnyCommand]) -> Any:
        """Apply a command and return its value. Raises the error that its refusal means."""


async def save_job(
    store: JobStore,
    patterns: PatternChecker,
    caller: Caller,
    job_id: str,
    spec: JobSpec,
    *,
    expect_version: int | None,
) -> Job:
    """Create (`expect_version` 0) or replace a job. Raises Forbidden, Invalid and Conflict."""
    spec = _allowed(store.state, caller, spec, store.state.jobs.get(job_id))
    if errors := await patterns.value_errors(caller, preset_values(spec)):
        raise Invalid(errors)
    if current := store.state.jobs.get(job_id):
        # Its tags may have changed while the pattern checks were queued.
        caller.require_job("edit", current.spec.tags)

    def command(at: datetime) -> PutJob:
        old = store.state.jobs.get(job_id)
        require_change(caller, old, spec)
        return PutJob(
            at=at,
            by=caller.name,
            job_id=job_id,
            spec=spec,
            next_due=first_undecided(spec, old, job_id, at),
            decided_until=old.decided_until if old and store.state.level >= 3 else None,
            expect_version=expect_version,
            must_exist=expect_version != 0,
        )

    with refused_in_reach(store.state, caller, job_id, spec):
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
    with refused_in_reach(store.state, caller, job_id):
        await store.propose(
            lambda at: DeleteJob(
                at=at, by=caller.name, job_id=job_id, kill=kill, expect_version=expect_version
            )
        )


def _allowed(state: ClusterState, caller: Caller, spec: JobSpec, old: Job | None) -> JobSpec:
    """Return the definition as it is saved. Raises Forbidden and Invalid."""
    if old is not None:
        spec = with_hidden_upstream(state, caller, spec, old)
    spec = plainly_named(spec, old)
    require_definition(state, caller, spec, old)
    if errors := list(naming_errors(spec, old)):
        raise Invalid(errors)
    return spec
