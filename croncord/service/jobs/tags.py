"""The list of tags, with the number of jobs and the worst state of each."""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from datetime import datetime

from croncord.clock.pacing import paced
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.status import UNSUCCESSFUL_STATES
from croncord.operations import jobs as ops
from croncord.service import Services
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import visibility_key
from croncord.service.cache import size_of
from croncord.service.filters import values_of
from croncord.service.implements import implements
from croncord.service.jobs.views import busy_state
from croncord.service.lookup import job_ids_by_tag, job_ids_with_tags
from croncord.service.paging import page
from croncord.state.state import ClusterState

JobIds = AbstractSet[str]


class TagService:
    """Counts by intersecting the indexes of the state, because open pages ask on each refresh."""

    def __init__(self, services: Services) -> None:
        self._state_client = services.state_client
        self._failures = services.failures.index

    @implements(ops.LIST_TAGS)
    async def list(self, caller: Caller, query: ops.TagsQuery) -> ops.TagPage:
        caller.require("viewer")
        state = await self._state_client.read(stale=bool(query.stale))
        cache = self._state_client.cache
        now = self._state_client.now()
        key = ("tags", visibility_key(caller), query.sort, values_of(query.tag))
        # A failure that was given up stops counting after a time.
        has_expiry = any(state.failures.acknowledged_counts.values())
        index = self._state_client.replica.status().applied_index
        stamp = (query, index, now.replace(microsecond=0) if has_expiry else None)
        found: ops.TagPage | None = cache.find(key, stamp)
        if found is None:
            found = await self._count(state, caller, query, now)
            cache.put(key, stamp, found, size_of(found))
        return found

    async def _count(
        self, state: ClusterState, caller: Caller, query: ops.TagsQuery, now: datetime
    ) -> ops.TagPage:
        selected = values_of(query.tag)
        among = job_ids_with_tags(state, caller, selected)
        await self._failures.refresh()
        by_state = await _worst_first(state, await self._failures.failing_jobs(now))
        by_kind = await self._state_client.problem_index.jobs_by_kind()
        troubled = set[str]().union(*by_kind.values())
        failing = troubled.union(*(by_state[it] for it in UNSUCCESSFUL_STATES))
        entries = []
        async for name, ids in paced((await job_ids_by_tag(state, among, query.q)).items()):
            rank = ""
            if query.sort == "relevance":
                rank = _relevance(ids, failing, is_selected=name in selected)
            entries.append((rank, name, (name, ids)))
        shown, next_cursor = page(entries, descending=False, limit=query.limit, cursor=query.cursor)
        items = [_view(state, name, ids, by_state, troubled) async for name, ids in paced(shown)]
        return ops.TagPage(items=items, next_cursor=next_cursor, total=len(entries))


def _relevance(ids: JobIds, failing: JobIds, *, is_selected: bool) -> str:
    """Return a sort key: selected tags, then those with a failing job, each with most jobs first."""
    if is_selected:
        group = 0
    elif not failing.isdisjoint(ids):
        group = 1
    else:
        group = 2
    return f"{group}{10**9 - len(ids):09}"


async def _worst_first(
    state: ClusterState, failing: Mapping[RunState, JobIds]
) -> dict[str, JobIds]:
    """Return the jobs in each state except `waiting` and `succeeded`. A job can be in several."""
    busy = {it: busy_state(state, it) async for it in paced(list(state.jobs_with_runs()))}
    failed = {str(it): set(state.by_last_state[it]) for it in UNSUCCESSFUL_STATES}
    skipped = set(state.by_last_state["skipped"])
    for run_state, job_ids in failing.items():
        failed.get(run_state, skipped).update(job_ids)
    return {
        **{it: ids - state.paused_jobs for it, ids in failed.items()},
        "paused": state.paused_jobs,
        "skipped": skipped,
        "running": {job_id for job_id, it in busy.items() if it == "running"},
        "pending": {job_id for job_id, it in busy.items() if it == "waiting"},
    }


def _view(
    state: ClusterState, name: str, ids: JobIds, by_state: Mapping[str, JobIds], troubled: JobIds
) -> ops.TagView:
    worst = next((it for it, others in by_state.items() if not ids.isdisjoint(others)), None)
    if worst:
        found = ids & by_state[worst]
    elif found := ids - state.by_last_state["succeeded"]:
        worst = "waiting"
    else:
        worst = "succeeded"
        found = ids
    return ops.TagView(
        name=name,
        jobs=len(ids),
        state=worst,
        jobs_in_state=len(found),
        jobs_with_problems=len(ids & troubled),
    )
