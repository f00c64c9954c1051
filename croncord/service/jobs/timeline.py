"""Timeline data: results of past runs and counts of planned runs.

Both are computed on demand and cached, for a few seconds in a small cluster and up to a minute in a
large one. Scheduled times are computed once an hour. During a refresh, callers get the previous
counts, corrected for the jobs that were edited.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta
from functools import partial
from typing import Generic, TypeVar

from msgspec.structs import replace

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
_CORRECTED_JOBS_MAX = 100
"""If more jobs have joined or left a selection, it is counted again."""

T = TypeVar("T")
_JobIds = frozenset[str] | None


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

    def forget(self) -> None:
        self._value = None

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
        return await self._history(
            self._count_past, self._correct_steps, caller, values_of(query.tag)
        )

    async def last_day(self, caller: Caller, tags: tuple[str, ...]) -> ops.PastAnswer:
        """Like `past`, for 24 hours."""
        caller.require("viewer")
        return await self._history(self._count_day, self._correct_steps, caller, tags)

    async def failed_jobs(self, caller: Caller, tags: tuple[str, ...]) -> dict[str, Total]:
        """Return the failures of the last 24 hours by job ID, latest first."""
        caller.require("viewer")
        state = self._state_client.state
        now = self._state_client.now()
        revision = (
            self._run_history.totals.failure_revision if len(state.jobs) <= _FEW_JOBS else None
        )
        stamp = (_floor(now, 15), revision)
        return await self._history(self._count_failed, self._correct_failed, caller, tags, stamp)

    @implements(ops.COUNT_PLANNED_RUNS)
    async def ahead(self, caller: Caller, query: ops.TimelineQuery) -> ops.AheadAnswer:
        """Count 25 hours from the last full hour, without paused jobs and times blocked by calendars."""
        caller.require("viewer")
        state = self._state_client.state
        stamp = (state.definitions_digest, timetables_stamp(state), frozenset(state.paused_jobs))
        counts, _ = await self._cached(self._count_ahead, caller, values_of(query.tag), stamp).get()
        return counts

    @implements(ops.LIST_UPCOMING_RUNS)
    async def coming(self, caller: Caller, query: ops.TimelineQuery) -> ops.Coming:
        """Read from this node's local state."""
        caller.require("viewer")
        state = self._state_client.state
        now = self._state_client.now()
        minute = _floor(now, 1)
        tags = frozenset(values_of(query.tag))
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

    def _cached(
        self,
        count: Callable[[_JobIds], Awaitable[T]],
        caller: Caller,
        tags: tuple[str, ...],
        stamp: object,
    ) -> CachedValue[tuple[T, _JobIds]]:
        """Return counts and their jobs, refreshed after a while, and at once if the stamp changes."""

        async def compute() -> tuple[T, _JobIds]:
            job_ids = job_ids_with_tags(self._state_client.state, caller, tags)
            return await count(job_ids), job_ids

        key = ("timeline", count.__name__, visibility_key(caller), frozenset(tags))
        new = partial(CachedValue, self._state_client, compute)
        return self._cache.get(key, stamp, new, _COUNTS_BYTES)

    async def _history(
        self,
        count: Callable[[_JobIds], Awaitable[T]],
        correct: Callable[[T, frozenset[str], frozenset[str]], Awaitable[T]],
        caller: Caller,
        tags: tuple[str, ...],
        stamp: object = None,
    ) -> T:
        """Return cached counts of past runs, corrected for the jobs that have joined or left."""
        cached = self._cached(count, caller, tags, stamp)
        counts, counted_ids = await cached.get()
        job_ids = job_ids_with_tags(self._state_client.state, caller, tags)
        if job_ids and counted_ids and len(job_ids ^ counted_ids) > _CORRECTED_JOBS_MAX:
            cached.forget()
            counts, counted_ids = await cached.get()
        if job_ids is None or counted_ids is None or job_ids == counted_ids:
            return counts
        return await correct(counts, job_ids - counted_ids, counted_ids - job_ids)

    async def _correct_steps(
        self, past: ops.PastAnswer, joined: frozenset[str], left: frozenset[str]
    ) -> ops.PastAnswer:
        """Add and subtract. A new run of a job that left makes a step too low until the next refresh."""
        edges = [datetime.fromisoformat(it.at) for it in past.steps]
        edges.append(edges[-1] + timedelta(minutes=STEP_MINUTES))
        more, fewer = [await self._states(edges, it) for it in (joined, left)]
        steps = [
            replace(step, states=dict(Counter(step.states) + plus - minus))
            for step, plus, minus in zip(past.steps, more, fewer, strict=True)
        ]
        return replace(past, steps=steps)

    async def _correct_failed(
        self, failed: dict[str, Total], joined: frozenset[str], left: frozenset[str]
    ) -> dict[str, Total]:
        kept = {job_id: it for job_id, it in failed.items() if job_id not in left}
        added = await self._count_failed(joined)
        return _latest_first(kept | added) if added else kept

    async def _states(self, edges: list[datetime], job_ids: _JobIds) -> list[Counter[str]]:
        totals = [Total() for _ in edges[1:]]
        await self._run_history.totals.sum_into(totals, edges, job_ids)
        return [Counter(it.states) for it in totals]

    async def _count_day(self, job_ids: _JobIds) -> ops.PastAnswer:
        return await self._count_past(job_ids, hours=24)

    async def _count_past(self, job_ids: _JobIds, hours: int = PAST_HOURS) -> ops.PastAnswer:
        step = timedelta(minutes=STEP_MINUTES)
        now = self._state_client.now()
        end = _floor(now, STEP_MINUTES) + step
        since = end - timedelta(hours=hours)
        edges = [since + index * step for index in range(hours * 60 // STEP_MINUTES + 1)]
        is_partial = self._run_history.totals.is_counting
        steps = [
            ops.TimelineStep(at=iso_utc(at), states=dict(states))
            for at, states in zip(edges, await self._states(edges, job_ids), strict=False)
        ]
        return ops.PastAnswer(
            since=iso_utc(since), step_minutes=STEP_MINUTES, steps=steps, is_partial=is_partial
        )

    async def _count_failed(self, job_ids: _JobIds) -> dict[str, Total]:
        now = self._state_client.now()
        since = now - timedelta(hours=24)
        until = now + timedelta(minutes=STEP_MINUTES)
        found = await self._run_history.totals.by_job(since, until, job_ids, only_failures=True)
        return _latest_first(found)

    async def _count_ahead(self, job_ids: _JobIds) -> ops.AheadAnswer:
        now = self._state_client.now()
        if self._planned is None or self._planned.hour != _floor(now, 60):
            self._planned = PlannedRuns(self._state_client, _floor(now, 60))
        return await self._planned.count(job_ids, now)


def _latest_first(failed: dict[str, Total]) -> dict[str, Total]:
    return dict(sorted(failed.items(), key=lambda it: it[1].last_failure, reverse=True))


def _floor(at: datetime, minutes: int) -> datetime:
    return at.replace(minute=at.minute // minutes * minutes, second=0, microsecond=0)
