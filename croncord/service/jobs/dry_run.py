"""Dry runs of job changes: the real commands, applied to a private draft of the state."""

import secrets
from collections.abc import Callable, Iterable, MutableMapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace as replace_caller
from datetime import datetime
from typing import Any, TypeVar

from msgspec.structs import replace

from croncord.domain.auth.credentials import ANY_USER
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.jobs.validation import composed
from croncord.domain.model import Job, JobSpec
from croncord.errors import Forbidden
from croncord.service.auth.approval_permissions import is_reserved_for_admins
from croncord.service.auth.rbac import Caller
from croncord.service.jobs.saving import delete_job, save_job
from croncord.service.lookup import find_job
from croncord.service.patterns import PatternChecker
from croncord.service.state_client import StateClient, error_of, require_replicable
from croncord.state.apply import apply
from croncord.state.cluster.feature_level import check_level
from croncord.state.command import Command
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState

V = TypeVar("V")


class JobDraft:
    """One caller's changes to jobs, each checked on top of the earlier ones. Nothing is saved.

    Only the entries that a change refers to are copied, so the cost does not depend on the size of
    the cluster. For a caller who cannot edit any job, the draft checks everything except
    permissions, secrets and channels, whose names that caller must not learn.
    """

    def __init__(self, state_client: StateClient, patterns: PatternChecker, caller: Caller) -> None:
        self._state_client = state_client
        self._patterns = patterns
        self._caller = caller
        self._copied: set[str] = set()
        self.is_complete = caller.may_some_job("edit")
        self.state = ClusterState()
        self.state.level = state_client.state.level

    def find(self, ref: str) -> Job | None:
        """Return the job of that name or ID, if the caller can see it."""
        by_id = self._state_client.state.jobs.get(ref)
        self._copy_jobs([ref, composed(ref), *([by_id.name] if by_id else [])])
        return find_job(self.state, self._caller, ref, missing_ok=True)

    async def save(self, spec: JobSpec, old: Job | None, new_id: str = "") -> None:
        """Create a job, or replace one that `find` returned. Raises what saving would raise."""
        if not self.is_complete:
            spec = replace(spec, secrets=(), notify=replace(spec.notify, channels=()))
        real = self._state_client.state
        names = [spec.name, composed(spec.name), *spec.upstream_jobs]
        if old is not None and (old.name != spec.name or old.spec.tags != spec.tags):
            names += [job.name for job in real.downstream_jobs(old.name)]
        self._copy_jobs(names)
        _copy(real.calendars, self.state.calendars, spec.calendar_names)
        _copy(real.secrets, self.state.secrets, spec.secrets)
        _copy(real.channels, self.state.channels, spec.notify.channels)
        job_id, version = (old.id, old.version) if old else (new_id or secrets.token_hex(8), 0)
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
            self._copy_jobs(
                job.name for job in self._state_client.state.downstream_jobs(found.name)
            )
        with self._skipped_refusals():
            job = find_job(self.state, self._editor, ref, "edit")
            await delete_job(self, self._editor, job.id)

    def put_placeholder(self, job_id: str, name: str) -> None:
        """Give the name to a job without dependencies that the caller can see, unless it is taken."""
        old = self.find(job_id)
        self._copy_jobs([name])
        if self.state.job_named(name) not in (None, old):
            return
        tags = old.spec.tags if old else tuple(self._caller.granted_tags or ())
        spec = JobSpec(name=name, script="", tags=tags)
        job = Timetable.rescheduled(spec, None, {}, self._state_client.now(), job_id).job
        self.state.put_job(job)

    async def propose(self, build: Callable[[datetime], Command]) -> Any:
        """Apply a command to the draft; see `JobStore`."""
        command = build(self._state_client.now())
        require_replicable(command)
        check_level(self._state_client.state, command)
        outcome = apply(self.state, command)
        if outcome.refusal is None:
            return outcome.value
        if outcome.refusal.code != "behind":  # a real change waits for the scheduler
            raise error_of(outcome.refusal)
        return None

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

    def _copy_jobs(self, names: Iterable[str]) -> None:
        """Copy these jobs and all jobs upstream of them, each at most once."""
        todo = list(names)
        while todo:
            name = todo.pop()
            job = None if name in self._copied else self._state_client.state.job_named(name)
            self._copied.add(name)
            if job is not None and job.id not in self.state.jobs:
                managed = MANAGED_JOBS.of(self._state_client.state)
                _copy(managed, MANAGED_JOBS.of(self.state), [job.id])
                # A table hashes its entries, and only these two checks read the old script.
                is_needed = job.id in managed or is_reserved_for_admins(self._editor, job)
                spec = job.spec if is_needed else replace(job.spec, script="")
                self.state.put_job(replace(job, spec=spec, next_due=None, decided_until=None))
                todo += spec.upstream_jobs


def _copy(
    source: MutableMapping[str, V], target: MutableMapping[str, V], names: Iterable[str]
) -> None:
    for name in names:
        if name in source and name not in target:
            target[name] = source[name]
