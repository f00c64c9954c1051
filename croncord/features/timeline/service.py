"""The rows of the schedule timeline."""

from datetime import timedelta
from statistics import median
from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.model import Job
from croncord.domain.runs.summary import work_durations_ms
from croncord.features.timeline import operations as ops
from croncord.features.timeline.order import join_cursor, page_of, split_cursor
from croncord.features.timeline.plan import Plan
from croncord.features.timeline.results import Results
from croncord.features.timeline.window import Window
from croncord.schedule import instant_in
from croncord.service import Caller, Services
from croncord.service.implements import implements
from croncord.service.lookup import job_ids_with_tags, jobs_named_like

_RECENT_RUNS: Final = 30


class JobTimelineService:
    def __init__(self, services: Services) -> None:
        self._services = services
        self._state_client = services.state_client

    @implements(ops.LIST_TIMELINE)
    async def rows(self, caller: Caller, query: ops.TimelineQuery) -> ops.TimelinePage:
        caller.require("viewer")
        state = await self._state_client.read(stale=bool(query.stale))
        now = self._state_client.now()
        services = self._services
        cache = self._services.cache
        ordered_at, position = split_cursor(query.cursor, now)
        start = instant_in(query.since or ordered_at, "UTC", field="since").replace(microsecond=0)
        window = Window(start, start + timedelta(hours=query.hours))
        job_ids = job_ids_with_tags(state, caller, query.tag)
        jobs = [job async for job in jobs_named_like(state, job_ids, query.q)]
        if query.due:
            due = instant_in(query.due, "UTC", field="due")
            minute = Plan(state, cache, Window(due, due + timedelta(minutes=1)), due)
            jobs = [job async for job in paced(jobs) if await minute.first(job)]
        shown, following = await page_of(
            jobs,
            query,
            position,
            Plan(state, cache, window, ordered_at),
            Results(services, window, ordered_at),
        )
        plan = Plan(state, cache, window, now)
        results = Results(services, window, now)
        return ops.TimelinePage(
            items=[await self._row(job, plan, results) async for job in paced(shown)],
            next_cursor=join_cursor(ordered_at, following),
            total=len(jobs),
            cluster_paused=state.paused,
        )

    async def _row(self, job: Job, plan: Plan, results: Results) -> ops.TimelineRow:
        usual = self._usual_seconds(job.id)
        runs, is_condensed = await results.runs(job.id)
        return ops.TimelineRow(
            id=job.id,
            name=job.name,
            paused=job.spec.paused,
            has_upstream=bool(job.spec.after),
            awaits_end=plan.awaits_end(job),
            usual_seconds=usual,
            runs=runs,
            runs_condensed=is_condensed,
            planned=await plan.runs(job, timedelta(seconds=usual or 0)),
            blocked=await plan.blocked(job),
        )

    def _usual_seconds(self, job_id: str) -> float | None:
        run_history = self._services.run_history

        def compute() -> float | None:
            durations = work_durations_ms(run_history.newest(job_id, _RECENT_RUNS))
            return median(durations) / 1000 if durations else None

        key = ("usual seconds", job_id)
        return self._services.cache.get(key, run_history.revision(job_id), compute, size=0)
