"""Timeline data: results of past runs and counts of planned runs.

Both are computed on demand and cached, for a few seconds in a small cluster and up to a minute in a
large one. Scheduled times are computed once an hour. During a refresh, callers get the previous
counts, unless jobs were edited.
"""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta
from functools import partial
from typing import Generic, TypeVar

from croncord.domain.model import Job
from croncord.domain.totals import Total
from croncord.operations import timeline as ops
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees, visibility_key
from croncord.service.cache import size_of
from croncord.service.filters import values_of
from croncord.service.implements import implements
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.jobs.planned_runs import PlannedRuns
from croncord.service.jobs.upcoming import UpcomingRuns
from croncord.service.lookup import job_ids_with_tags
from croncord.service.state_client import StateClient
from croncord.state.business_days import timetables_stamp
from croncord.text.timestamps import iso_utc

FRESH_SECONDS = (5.0, 60.0)
"""Minimum and maximum cache lifetime. Within these, it is 100 times the computation time."""
PAST_HOURS = 12
STEP_MINUTES = 30
_COUNTS_BYTES = 100_000
_FEW_JOBS = 500
"""With more, counting again after each failure would cost too much."""

T = TypeVar("T")


class CachedValue(Generic[T]):
    """A cached value that is refreshed in the background when it is stale."""

    def __init__(self, state_client: StateClient, compute: Callable[[], Awaitable[T]]) -> None:
        self._monotonic = state_client.clock.monotonic
        self._compute = compute
        self._value: T | None = None
        self._at = 0.0
        self._fresh_seconds = 0.0
        self._task: asyncio.Task[None] | None = None

    async def get(self) -> T:
        """Return the value, waiting only if none is cached."""
        is_old = self._value is None or self._monotonic() - self._at >= self._fresh_seconds
        if is_old and (self._task is None or self._task.done()):
            self._task = asyncio.create_task(self._renew())
        while self._value is None and self._task is not None:
            await asyncio.shield(self._task)
        assert self._value is not None
        return self._value

    async def _renew(self) -> None:
        begun = self._monotonic()
        self._value = await self._compute()
        self._at = self._monotonic()
        least, most = FRESH_SECONDS
        self._fresh_seconds = min(max(least, 100 * (self._at - begun)), most)


class TimelineService:
    """Provides the counts for the timeline charts."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._run_history = services.run_history
        self._open_ticks = OpenTicks()
        self._cache = services.cache
        self._planned: PlannedRuns | None = None

    @implements(ops.COUNT_PAST_RUNS)
    async def past(self, caller: Caller, query: ops.TimelineQuery) -> ops.PastAnswer:
        caller.require("viewer")
        job_ids = job_ids_with_tags(self._state_client.state, caller, values_of(query.tag))
        return await self._counted(self._count_past, caller, query, job_ids)

    async def last_day(self, caller: Caller, tags: tuple[str, ...]) -> ops.PastAnswer:
        """Like `past`, for 24 hours."""
        caller.require("viewer")
        job_ids = job_ids_with_tags(self._state_client.state, caller, tags)
        return await self._counted(self._count_day, caller, ops.TimelineQuery(tag=tags), job_ids)

    async def failed_jobs(self, caller: Caller, tags: tuple[str, ...]) -> dict[str, Total]:
        """Return the failures of the last 24 hours by job ID, latest first."""
        caller.require("viewer")
        state, now = self._state_client.state, self._state_client.now()
        revision = (
            self._run_history.totals.failure_revision if len(state.jobs) <= _FEW_JOBS else None
        )
        stamp = (job_ids_with_tags(state, caller, tags), _floor(now, 15), revision)
        return await self._counted(self._count_failed, caller, ops.TimelineQuery(tag=tags), stamp)

    @implements(ops.COUNT_PLANNED_RUNS)
    async def ahead(self, caller: Caller, query: ops.TimelineQuery) -> ops.AheadAnswer:
        """Count 25 hours from the last full hour, without paused jobs and times blocked by calendars."""
        caller.require("viewer")
        state = self._state_client.state
        stamp = (state.definitions_digest, timetables_stamp(state), frozenset(state.paused_jobs))
        return await self._counted(self._count_ahead, caller, query, stamp)

    @implements(ops.LIST_UPCOMING_RUNS)
    async def coming(self, caller: Caller, query: ops.TimelineQuery) -> ops.Coming:
        """Read from this node's local state."""
        caller.require("viewer")
        state, now = self._state_client.state, self._state_client.now()
        minute, tags = _floor(now, 1), frozenset(values_of(query.tag))
        key = ("coming", visibility_key(caller), tags)
        stamp = (minute, state.jobs.digest, timetables_stamp(state), state.open_runs.digest)
        found: ops.Coming | None = self._cache.find(key, stamp)
        if found is None:
            found = await self._find_coming(caller, tags, minute)
            self._cache.put(key, stamp, found, size_of(found))
        return found

    async def _find_coming(self, caller: Caller, tags: frozenset[str], now: datetime) -> ops.Coming:
        def is_selected(job: Job) -> bool:
            return sees(caller, job) and tags.issubset(job.spec.tags)

        key = ("upcoming runs", visibility_key(caller), tags)
        stamp = timetables_stamp(self._state_client.state)
        new = partial(UpcomingRuns, self._state_client, self._open_ticks, is_selected)
        index = self._cache.get(key, stamp, new, size=0)
        found = await index.coming(now)
        self._cache.put(key, stamp, index, index.size)
        return found

    async def _counted(
        self,
        count: Callable[[Caller, tuple[str, ...]], Awaitable[T]],
        caller: Caller,
        query: ops.TimelineQuery,
        stamp: object,
    ) -> T:
        """Return counts that are refreshed after a while, and at once if the stamp changes."""
        tags = values_of(query.tag)
        key = ("timeline", count.__name__, visibility_key(caller), frozenset(tags))
        new = partial(CachedValue, self._state_client, partial(count, caller, tags))
        value: CachedValue[T] = self._cache.get(key, stamp, new, _COUNTS_BYTES)
        return await value.get()

    async def _count_day(self, caller: Caller, tags: tuple[str, ...]) -> ops.PastAnswer:
        return await self._count_past(caller, tags, hours=24)

    async def _count_past(
        self, caller: Caller, tags: tuple[str, ...], hours: int = PAST_HOURS
    ) -> ops.PastAnswer:
        step = timedelta(minutes=STEP_MINUTES)
        now = self._state_client.now()
        end = _floor(now, STEP_MINUTES) + step
        since = end - timedelta(hours=hours)
        edges = [since + index * step for index in range(hours * 60 // STEP_MINUTES + 1)]
        job_ids = job_ids_with_tags(self._state_client.state, caller, tags)
        totals, is_partial = [Total() for _ in edges[1:]], self._run_history.totals.is_counting
        await self._run_history.totals.sum_into(totals, edges, job_ids)
        steps = [
            ops.TimelineStep(at=iso_utc(since + index * step), states=dict(total.states))
            for index, total in enumerate(totals)
        ]
        return ops.PastAnswer(
            since=iso_utc(since), step_minutes=STEP_MINUTES, steps=steps, is_partial=is_partial
        )

    async def _count_failed(self, caller: Caller, tags: tuple[str, ...]) -> dict[str, Total]:
        now = self._state_client.now()
        job_ids = job_ids_with_tags(self._state_client.state, caller, tags)
        since, until = now - timedelta(hours=24), now + timedelta(minutes=STEP_MINUTES)
        found = await self._run_history.totals.by_job(since, until, job_ids, only_failures=True)
        return dict(sorted(found.items(), key=lambda it: it[1].last_failure, reverse=True))

    async def _count_ahead(self, caller: Caller, tags: tuple[str, ...]) -> ops.AheadAnswer:
        state, now = self._state_client.state, self._state_client.now()
        if self._planned is None or self._planned.hour != _floor(now, 60):
            self._planned = PlannedRuns(self._state_client, _floor(now, 60))
        return await self._planned.count(job_ids_with_tags(state, caller, tags), now)


def _floor(at: datetime, minutes: int) -> datetime:
    return at.replace(minute=at.minute // minutes * minutes, second=0, microsecond=0)
