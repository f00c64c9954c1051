"""The job list: its filters and pages."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import accumulate
from typing import Final, NamedTuple

from croncord.clock.pacing import checkpoint
from croncord.domain.jobs.eligibility import may_run
from croncord.domain.model import Job, JobSpec
from croncord.domain.node_model import Node
from croncord.domain.runs.lifecycle import RunState
from croncord.errors import FieldError, Invalid
from croncord.operations import jobs as ops
from croncord.operations.jobs import JobAnswer
from croncord.service.auth.rbac import Caller
from croncord.service.auth.visibility import sees
from croncord.service.filters import values_of
from croncord.service.jobs.attention import AttentionOrder, JobsByKind, replaced_states
from croncord.service.jobs.kept_views import KeptViews
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.jobs.sorting import SORTS, Entry, follow, is_kept, sort_key
from croncord.service.jobs.views import count_states, job_state
from croncord.service.lookup import job_ids_with_tags, jobs_of
from croncord.service.paging import Key, Position, page, page_in_order
from croncord.service.plans.managed_views import job_ids_of_sources
from croncord.service.problems.kinds import JOB_STATE_KINDS
from croncord.service.state_client import StateClient
from croncord.state.state import ClusterState

JOB_STATES = tuple(dict.fromkeys(("paused", "running", "waiting", *map(str, RunState))))
SEARCHED_SCRIPT_CHARACTERS: Final = 4096
PAGE_SCRIPT_CHARACTERS = 2 * 2**20
_BATCH = 50


class JobFilter(NamedTuple):
    """The conditions that depend only on a job's definition. A job must meet all of them."""

    words: Sequence[str]
    """In lower case."""
    nodes: Sequence[Node]
    paused: bool | None
    without_tags: frozenset[str]
    owners: frozenset[str]
    """In lower case."""

    @property
    def is_empty(self) -> bool:
        """Whether every job matches."""
        return (
            not (self.words or self.nodes or self.without_tags or self.owners)
            and self.paused is None
        )

    def matching(self, state: ClusterState, jobs: Sequence[Job]) -> list[Job]:
        words, nodes, paused, without_tags, owners = self
        return [
            job
            for job in jobs
            if (not nodes or all(may_run(job, node, state.secrets) for node in nodes))
            and paused in (None, job.spec.paused)
            and without_tags.isdisjoint(job.spec.tags)
            and (not owners or job.spec.owner.lower() in owners)
            and (not words or has_words(job.spec, words))
        ]


def has_words(spec: JobSpec, words: Sequence[str]) -> bool:
    arguments = spec.container.command or spec.container.args
    script = (spec.script or " ".join(arguments))[:SEARCHED_SCRIPT_CHARACTERS]
    facts = (spec.name, spec.description, spec.owner, *spec.tags, *spec.schedule, spec.timezone)
    text = "\n".join((*facts, spec.container.image, script)).lower()
    return all(word in text for word in words)


class _Order(NamedTuple):
    key: Callable[[Job], Key]
    follow: Callable[[frozenset[str] | None, Position | None], Iterator[Entry]]
    """Yields these jobs, or all for None, from an index, after a position."""


class _Counts(NamedTuple):
    states: Counter[str]
    problems: Mapping[str, int]


class JobListing:
    """Serves a page from an index of the state where it can, and otherwise scans the jobs."""

    def __init__(self, state_client: StateClient, views: KeptViews, open_ticks: OpenTicks) -> None:
        self._state_client = state_client
        self._views = views
        self._open_ticks = open_ticks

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
        sort, cursor, wanted_states = query.sort, query.cursor, values_of(query.state)
        key = sort.removeprefix("-")
        state = await self._state_client.read(stale=bool(query.stale))
        by_kind = await self._state_client.problem_index.jobs_by_kind()
        wanted = _filter_of(state, query)
        job_ids = job_ids_with_tags(state, caller, values_of(query.tag))
        if sources := values_of(query.source):
            job_ids = job_ids_of_sources(state, sources, job_ids)
        replaced = replaced_states(state, by_kind) if shows_problems else {}
        order = self._order(state, sort, by_kind, attention_first=attention_first)

        if is_kept(state, key, job_ids) and wanted.is_empty and not wanted_states:
            paging = partial(page_in_order, partial(order.follow, job_ids), cursor=cursor)
            total = len(state.jobs if job_ids is None else job_ids)
            counts = _count(state, job_ids, by_kind, replaced)
        else:
            entries, counts = await self._search(
                state,
                job_ids,
                wanted,
                wanted_states,
                key=order.key,
                by_kind=by_kind,
                replaced=replaced,
            )
            paging = partial(page, entries, descending=sort.startswith("-"), cursor=cursor)
            total = len(entries)

        shown, next_cursor = paging(limit=query.limit)
        if query.scripts and (fitting := _within_script_limit(shown)) < len(shown):
            shown, next_cursor = paging(limit=fitting)
        return ops.JobPage(
            items=await self._views.listed(state, caller, shown, scripts=query.scripts),
            next_cursor=next_cursor,
            total=total,
            states=dict(+counts.states),
            problems={kind: count for kind, count in counts.problems.items() if count},
        )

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

    async def _search(
        self,
        state: ClusterState,
        job_ids: frozenset[str] | None,
        wanted: JobFilter,
        wanted_states: Collection[str],
        *,
        key: Callable[[Job], Key],
        by_kind: JobsByKind,
        replaced: Mapping[str, str],
    ) -> tuple[Sequence[Entry], _Counts]:
        """Return the jobs that match, and the counts of those that match `wanted`."""
        jobs = jobs_of(state, job_ids)
        entries: list[Entry] = []
        states: list[str] = []
        matching: set[str] = set()
        with_wanted_problem = set[str]().union(*(by_kind.get(it, ()) for it in wanted_states))
        for start in range(0, len(jobs), _BATCH):
            for job in wanted.matching(state, jobs[start : start + _BATCH]):
                its_state = replaced[job.id] if job.id in replaced else job_state(state, job)
                states.append(its_state)
                matching.add(job.id)
                if not wanted_states or its_state in wanted_states or job.id in with_wanted_problem:
                    entries.append((key(job), job.id, job))
            await checkpoint()
        by_problem = {kind: len(ids & matching) for kind, ids in by_kind.items()}
        return entries, _Counts(Counter(states), by_problem)


def _count(
    state: ClusterState,
    job_ids: frozenset[str] | None,
    by_kind: JobsByKind,
    replaced: Mapping[str, str],
) -> _Counts:
    """Count these jobs, or all jobs for None, from the indexes."""
    by_state = Counter(count_states(state, job_ids))
    for job_id, kind in replaced.items():
        if job_ids is None or job_id in job_ids:
            by_state[job_state(state, state.jobs[job_id])] -= 1
            by_state[kind] += 1
    by_problem = {it: len(ids if job_ids is None else ids & job_ids) for it, ids in by_kind.items()}
    return _Counts(by_state, by_problem)


def _check_choices(query: ops.JobsQuery) -> None:
    """Raise Invalid for an unknown state or sort order."""
    states = JOB_STATES + JOB_STATE_KINDS
    for it in values_of(query.state):
        if it not in states:
            raise _not_one_of("state", it, states)
    if query.sort.removeprefix("-") not in SORTS:
        raise _not_one_of("sort", query.sort, (*SORTS, *(f"-{name}" for name in SORTS)))


def _filter_of(state: ClusterState, query: ops.JobsQuery) -> JobFilter:
    """Return the query's conditions on job definitions. Raises Invalid for an unknown node."""
    nodes = []
    for name in values_of(query.node):
        if name not in state.nodes:
            raise Invalid([FieldError("node", f"node {name[:128]!r} not found")])
        nodes.append(state.nodes[name])
    return JobFilter(
        words=query.q.lower().split(),
        nodes=nodes,
        paused=query.paused,
        without_tags=frozenset(values_of(query.without_tag)),
        owners=frozenset(it.lower() for it in values_of(query.owner)),
    )


def _within_script_limit(jobs: Sequence[Job]) -> int:
    """Return how many of the first jobs fit on a page with their scripts; at least one."""
    totals = accumulate(len(job.spec.script) for job in jobs)
    return max(1, sum(total <= PAGE_SCRIPT_CHARACTERS for total in totals))


def _not_one_of(field: str, value: str, allowed: Iterable[str]) -> Invalid:
    return Invalid([FieldError(field, f"{value[:64]!r} is not one of {', '.join(allowed)}")])
