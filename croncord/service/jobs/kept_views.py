"""The views of jobs in lists, which are built once for each change of a job or its runs."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.jobs.credentials import masked_job
from croncord.domain.model import Job
from croncord.operations.job_definition import JobDefinition
from croncord.operations.jobs import JobAnswer
from croncord.service.auth.rbac import Caller
from croncord.service.auth.redaction import is_masked_for, without_hidden_upstream
from croncord.service.auth.visibility import sees_credentials
from croncord.service.cache import Cache, size_of
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.jobs.views import job_definition, job_view, run_stamp, with_script
from croncord.service.plans.managed_views import managed_by
from croncord.service.problems.index import ProblemIndex
from croncord.state.business_days import timetables_stamp
from croncord.state.failures.reading import unacknowledged_count
from croncord.state.notifications.outbox import MUTES
from croncord.state.quiet.table import PAUSE_DETAILS
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState

_BATCH: Final = 50
_VIEW_BYTES: Final = 1500
"""What a view needs beside its definition."""


class KeptViews:
    def __init__(self, cache: Cache, open_ticks: OpenTicks, problems: ProblemIndex) -> None:
        self._problems = problems
        self._cache = cache
        self._open_ticks = open_ticks

    def definition(self, seen: Job) -> JobDefinition:
        """Return a redacted job's definition without its script."""
        compute = partial(job_definition, seen.spec, script=False)
        return self._cache.get(("definition", seen.id), seen.spec, compute, size_of)

    async def listed(
        self, state: ClusterState, caller: Caller, jobs: Sequence[Job], *, scripts: bool
    ) -> list[JobAnswer]:
        await self._problems.refresh()
        views: list[JobAnswer] = []
        for start in range(0, len(jobs), _BATCH):
            await checkpoint()
            views += self._batch(state, caller, jobs[start : start + _BATCH])
        if scripts:
            seen = [self._seen(state, caller, job) async for job in paced(jobs)]
            return [with_script(view, job.spec) for view, job in zip(views, seen, strict=True)]
        return views

    def _seen(self, state: ClusterState, caller: Caller, job: Job) -> Job:
        """Return what `redact_job` does, and search a definition for credentials only once."""
        if is_masked_for(state, caller, job):
            key = ("masked job", job.id)
            spec = self._cache.get(
                key,
                job.spec,
                partial(masked_job, job.spec),
                lambda it: 0 if it is job.spec else size_of(it),
            )
            job = job if spec == job.spec else replace(job, spec=spec)
        return without_hidden_upstream(state, caller, job)

    def _batch(self, state: ClusterState, caller: Caller, jobs: Sequence[Job]) -> list[JobAnswer]:
        """Skip the calls that most jobs do not need: they would be most of a long list's cost."""
        is_redacted = not sees_credentials(caller, None)
        managed_jobs = MANAGED_JOBS.of(state)
        pauses = PAUSE_DETAILS.of(state)
        mutes = MUTES.of(state)
        views = []
        for job in jobs:
            seen = self._seen(state, caller, job) if is_redacted else job
            next_run = self._open_ticks.next(state, job)
            is_managed = job.id in managed_jobs
            managed = managed_by(state, caller, job, with_diff=False) if is_managed else None
            failures = unacknowledged_count(state, job)
            key = ("job", job.id, seen is job)
            quiet = pauses.get(job.id), mutes.get(job.id)
            problems = self._problems.of_job(job.id)
            due: object = next_run
            if job.spec.heartbeat:
                due = state.watches.stamp(job.id), timetables_stamp(state)
            runs = run_stamp(state, job.id), state.delegations.unconfirmed_nodes(job.id)
            stamp = (seen, quiet, problems, due, managed, failures, runs)
            view: JobAnswer | None = self._cache.find(key, stamp)
            if view is None:
                definition = self.definition(seen)
                view = job_view(
                    seen,
                    definition,
                    state,
                    next_run=next_run,
                    managed_by=managed,
                    problems=problems,
                )
                self._cache.put(key, stamp, view, _VIEW_BYTES)
            views.append(view)
        return views
