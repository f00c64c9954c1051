"""The job list: its filters and pages."""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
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
from croncord.service.jobs.kept_views import KeptViews
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.jobs.sorting import SORTS, Entry, follow, is_kept, sort_key
from croncord.service.jobs.views import count_states, job_state
from croncord.service.lookup import job_ids_with_tags, jobs_of
from croncord.service.paging import page, page_in_order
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


class JobListing:
    """Serves a page from an index of the state where it can, and otherwise scans the jobs."""

    def __init__(self, state_client: StateClient, views: KeptViews, open_ticks: OpenTicks) -> None:
        self._state_client = state_client
        self._views = views
        self._open_ticks = open_ticks

    async def page(self, caller: Caller, query: ops.JobsQuery) -> ops.JobPage:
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

        is_order_indexed = is_kept(state, key, job_ids)
        if is_order_indexed and wanted.is_empty and not wanted_states:
            paging = partial(page_in_order, partial(follow, state, sort, job_ids), cursor=cursor)
            total = len(state.jobs if job_ids is None else job_ids)
            by_state = count_states(state, job_ids)
            for kind, ids in by_kind.items():
                by_state[kind] = len(ids if job_ids is None else ids & job_ids)
        else:
            entries, by_state = await self._search(state, job_ids, wanted, wanted_states, key)
            paging = partial(page, entries, descending=sort.startswith("-"), cursor=cursor)
            total = len(entries)

        shown, next_cursor = paging(limit=query.limit)
        if query.scripts and (fitting := _within_script_limit(shown)) < len(shown):
            shown, next_cursor = paging(limit=fitting)
        items = await self._views.listed(state, caller, shown, scripts=query.scripts)
        # `by_state` also counts the kinds of problems, which the answer lists separately.
        problems = {kind: count for kind in by_kind if (count := by_state.pop(kind, 0))}
        return ops.JobPage(
            items=items, next_cursor=next_cursor, total=total, states=by_state, problems=problems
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
        sort: str,
    ) -> tuple[Sequence[Entry], dict[str, int]]:
        """Return the jobs that match, and how many match `wanted` by state and kind of problem."""
        jobs = jobs_of(state, job_ids)
        entries: list[Entry] = []
        by_state: Counter[str] = Counter()
        for start in range(0, len(jobs), _BATCH):
            for job in wanted.matching(state, jobs[start : start + _BATCH]):
                its_state = job_state(state, job)
                by_state[its_state] += 1
                is_wanted = not wanted_states or its_state in wanted_states
                for it in self._state_client.problem_index.of_job(job.id):
                    if it.kind in JOB_STATE_KINDS:
                        by_state[it.kind] += 1
                        is_wanted |= it.kind in wanted_states
                if is_wanted:
                    entries.append((sort_key(job, sort, state, self._open_ticks), job.id, job))
            await checkpoint()
        return entries, dict(by_state)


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
