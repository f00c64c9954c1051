"""The job list: its filters and pages."""

import sys
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import accumulate
from typing import NamedTuple

from croncord.domain.model import Job
from croncord.domain.runs.lifecycle import RunState
from croncord.errors import FieldError, Invalid
from croncord.operations import jobs as ops
from croncord.operations.jobs import JobAnswer
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees, visibility_key
from croncord.service.cache import size_of
from croncord.service.filters import values_of
from croncord.service.jobs.attention import AttentionOrder, JobsByKind
from croncord.service.jobs.kept_views import KeptViews
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.jobs.search import kept
from croncord.service.jobs.search.conditions import filter_of
from croncord.service.jobs.search.states import JobStates
from croncord.service.jobs.sorting import BY_JOB, SORTS, Entry, follow, is_kept, sort_key
from croncord.service.lookup import job_ids_with_tags, jobs_of
from croncord.service.paging import Key, Position, page, page_in_order, page_of_sorted
from croncord.service.plans.managed_views import job_ids_of_sources
from croncord.service.problems.kinds import JOB_STATE_KINDS
from croncord.service.state_client import StateClient
from croncord.state.sources.managed_jobs import MANAGED_JOBS
from croncord.state.state import ClusterState

JOB_STATES = tuple(dict.fromkeys(("paused", "running", "waiting", *map(str, RunState))))
PAGE_SCRIPT_CHARACTERS = 2 * 2**20


class _Order(NamedTuple):
    key: Callable[[Job], Key]
    follow: Callable[[frozenset[str] | None, Position | None], Iterator[Entry]]
    """Yields these jobs, or all for None, from an index, after a position."""


class JobListing:
    """Serves a page from the indexes of the state, and from what earlier pages of a search found."""

    def __init__(self, state_client: StateClient, views: KeptViews, open_ticks: OpenTicks) -> None:
        self._state_client = state_client
        self._views = views
        self._open_ticks = open_ticks
        self._cache = state_client.cache

    async def page(self, caller: Caller, query: ops.JobsQuery) -> ops.JobPage:
        return await self._page(caller, query, shows_problems=False, attention_first=False)

    async def page_for_people(
        self, caller: Caller, query: ops.JobsQuery, *, attention_first: bool = False
    ) -> ops.JobPage:
        """Like `page`, but a problem replaces a harmless state, in `states` and for the filter.

        For example, a late job that has never run counts as `late` and not as `waiting`.
        `attention_first` changes the order `name`.
        """
        return await self._page(caller, query, shows_problems=True, attention_first=attention_first)

    async def _page(
        self, caller: Caller, query: ops.JobsQuery, *, shows_problems: bool, attention_first: bool
    ) -> ops.JobPage:
        caller.require("viewer")
        _check_choices(query)
        state = await self._state_client.read(stale=bool(query.stale))
        by_kind = await self._state_client.problem_index.jobs_by_kind()
        search = _search_key(caller, query)
        job_ids = await self._matching(state, caller, query, search)
        states = JobStates(state, by_kind, shows_problems=shows_problems)
        by_state = states.counts(job_ids)
        by_problem = states.problem_counts(job_ids)
        if wanted_states := values_of(query.state):
            job_ids = states.having(wanted_states, job_ids)
        total = len(state.jobs if job_ids is None else job_ids)

        sort = query.sort
        cursor = query.cursor
        key = sort.removeprefix("-")
        descending = sort.startswith("-")
        order = self._order(state, sort, by_kind, attention_first=attention_first)
        if is_kept(state, key, job_ids):
            paging = partial(page_in_order, partial(order.follow, job_ids), cursor=cursor)
        elif key in BY_JOB:
            ordered = await kept.ordered(
                self._cache,
                (search, *wanted_states),
                state,
                job_ids,
                sort=sort,
                ticks=self._open_ticks,
            )
            paging = partial(page_of_sorted, ordered, descending=descending, cursor=cursor)
        else:
            few = [(order.key(job), job.id, job) for job in jobs_of(state, job_ids)]
            paging = partial(page, few, descending=descending, cursor=cursor)

        shown, next_cursor = paging(limit=query.limit)
        if query.scripts and (fitting := _within_script_limit(shown)) < len(shown):
            shown, next_cursor = paging(limit=fitting)
        return ops.JobPage(
            items=await self._views.listed(state, caller, shown, scripts=query.scripts),
            next_cursor=next_cursor,
            total=total,
            states=by_state,
            problems=by_problem,
        )

    async def _matching(
        self, state: ClusterState, caller: Caller, query: ops.JobsQuery, search: Hashable
    ) -> frozenset[str] | None:
        """Return the IDs of the visible jobs that match, whatever their state; None for all jobs."""
        wanted = filter_of(state, caller, query)
        select = partial(self._with_tags_and_sources, state, caller, query)
        if wanted.is_empty:
            return select()
        # A search box asks for another first page after each key, which must not empty the cache.
        cache = self._cache if query.cursor else self._cache.small
        return await kept.matching(cache, search, state, select, wanted)

    def _with_tags_and_sources(
        self, state: ClusterState, caller: Caller, query: ops.JobsQuery
    ) -> frozenset[str] | None:
        job_ids = job_ids_with_tags(state, caller, values_of(query.tag))
        if not (sources := values_of(query.source)):
            return job_ids
        managed = self._cache.get(
            ("jobs of sources", *sources),
            (MANAGED_JOBS.of(state).digest, state.definitions_stamp),
            partial(job_ids_of_sources, state, sources),
            lambda ids: sys.getsizeof(ids) + size_of(sources),
        )
        return managed if job_ids is None else managed & job_ids

    def _order(
        self, state: ClusterState, sort: str, by_kind: JobsByKind, *, attention_first: bool
    ) -> _Order:
        if attention_first and sort == "name":
            attention = AttentionOrder(state, by_kind, self._state_client.now())
            return _Order(attention.key, attention.follow)
        key = sort.removeprefix("-")
        return _Order(
            lambda job: sort_key(job, key, state, self._open_ticks), partial(follow, state, sort)
        )

    async def selected(
        self, caller: Caller, job_ids: Collection[str], *, scripts: bool = False
    ) -> Sequence[JobAnswer]:
        """Return the visible jobs among `job_ids` in the format of `page`, sorted by name."""
        caller.require("viewer")
        state = await self._state_client.read()
        found = (state.jobs.get(job_id) for job_id in {*job_ids})
        jobs = sorted((it for it in found if it and sees(caller, it)), key=lambda job: job.name)
        return await self._views.listed(state, caller, jobs, scripts=scripts)


def _search_key(caller: Caller, query: ops.JobsQuery) -> Hashable:
    """Return a cache key that the pages of a search share, in every order and for every state."""
    lists = query.tag, query.without_tag, query.owner, query.node, query.source
    return visibility_key(caller), query.q, query.paused, *map(tuple, lists)


def _check_choices(query: ops.JobsQuery) -> None:
    """Raise Invalid for an unknown state or sort order."""
    states = JOB_STATES + JOB_STATE_KINDS
    for it in values_of(query.state):
        if it not in states:
            raise _not_one_of("state", it, states)
    if query.sort.removeprefix("-") not in SORTS:
        raise _not_one_of("sort", query.sort, (*SORTS, *(f"-{name}" for name in SORTS)))


def _within_script_limit(jobs: Sequence[Job]) -> int:
    """Return how many of the first jobs fit on a page with their scripts; at least one."""
    totals = accumulate(len(job.spec.script) for job in jobs)
    return max(1, sum(total <= PAGE_SCRIPT_CHARACTERS for total in totals))


def _not_one_of(field: str, value: str, allowed: Iterable[str]) -> Invalid:
    return Invalid([FieldError(field, f"{value[:64]!r} is not one of {', '.join(allowed)}")])
