"""Dry runs of job changes: the real commands, applied to a private draft of the state."""

import secrets
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace as replace_caller
from datetime import datetime

from msgspec.structs import replace

from croncord.domain.auth.credentials import ANY_USER
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, JobSpec
from croncord.errors import Forbidden
from croncord.service.auth.job_permissions import require_grant
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import tags_for_visibility
from croncord.service.jobs.saving import delete_job, save_job
from croncord.service.lookup import find_job, normalize_names
from croncord.service.patterns import PatternChecker
from croncord.service.state_client import StateClient, error_of, require_replicable
from croncord.state.cluster.feature_level import check_level
from croncord.state.command import Command
from croncord.state.jobs import PutJob
from croncord.state.plans.draft import DraftState, Step


class JobDraft:
    """One caller's changes to jobs, each checked on top of the earlier ones. Nothing is saved.

    For a caller who cannot edit any job, a draft that is not strict checks everything except
    permissions, secrets and channels, whose names that caller must not learn.
    """

    def __init__(
        self,
        state_client: StateClient,
        patterns: PatternChecker,
        caller: Caller,
        *,
        is_strict: bool = False,
    ) -> None:
        self._state_client = state_client
        self._patterns = patterns
        self._caller = caller
        self.is_complete = is_strict or caller.may_some_job("edit")
        self.state = DraftState(state_client.state)
        self.steps: list[Step] = []
        """The commands of the accepted changes."""

    def find(self, ref: str) -> Job | None:
        """Return the job of that name or ID, if the caller can see it."""
        by_id = self._state_client.state.jobs.get(ref)
        self.state.copy_jobs([ref, composed(ref), *([by_id.name] if by_id else [])])
        return find_job(self.state, self._caller, ref, missing_ok=True)

    async def save(self, spec: JobSpec, old: Job | None, new_id: str = "") -> None:
        """Create a job, or replace one that `find` returned. Raises what saving would raise."""
        if not self.is_complete:
            spec = replace(spec, secrets=(), notify=replace(spec.notify, channels=()))
        job_id, version = (old.id, old.version) if old else (new_id or secrets.token_hex(8), 0)
        self.state.copy_related(job_id, normalize_names(spec, old))
        with self._skipped_refusals():
            await save_job(
                self,
                self._patterns,
                self._editor,
                job_id,
                spec,
                expect_version=version,
                cluster=self._state_client,
            )

    async def delete(self, ref: str) -> None:
        if found := self.find(ref):
            self.state.copy_related(found.id, None)
        with self._skipped_refusals():
            job = find_job(self.state, self._editor, ref, "edit")
            await delete_job(self, self._editor, job.id)

    def require_grant(self, spec: JobSpec) -> None:
        require_grant(self._state_client, self._caller, spec)

    def put_placeholder(self, job_id: str, name: str) -> None:
        """Give the name to a job without dependencies that the caller can see, unless it is taken."""
        old = self.find(job_id)
        self.state.copy_jobs([name])
        if self.state.job_named(name) not in (None, old):
            return
        tags = old.spec.tags if old else tags_for_visibility(self._caller)
        spec = JobSpec(name=name, script="", tags=tags)
        job = Timetable.rescheduled(spec, None, {}, self._state_client.now(), job_id).job
        self.state.put_job(job)

    async def propose(self, build: Callable[[datetime], Command[Job]]) -> Job:
        """Apply a command to the draft; see `JobStore`."""
        command = build(self._state_client.now())
        require_replicable(command)
        check_level(self._state_client.state, command)
        assert isinstance(command, Step)
        real = self._state_client.state  # a draft has no delegations
        refused = command.check_delegations(real) if isinstance(command, PutJob) else None
        outcome = refused or self.state.attempt(command)
        if outcome.refusal is not None:
            raise error_of(outcome.refusal)
        self.steps.append(command)
        return outcome.value

    @property
    def _editor(self) -> Caller:
        """The caller. A read-only caller is treated as an operator of the jobs it can see."""
        if self.is_complete:
            return self._caller
        grants = tuple(
            replace(grant, role="operator", run_as=(ANY_USER,), run_on=())
            for grant in self._caller.grants
        )
        return replace_caller(self._caller, role="operator", grants=grants, scopes=())

    def _skipped_refusals(self) -> AbstractContextManager[None]:
        return nullcontext() if self.is_complete else suppress(Forbidden)
