"""The matches and the order of a search, kept in the cache from one page to the next.

Each is kept with the jobs that it was derived from, so that only changed jobs are examined again.
`search` is the cache key of a search, and a selection of None stands for all jobs.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import Final, NamedTuple

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.model import Job
from croncord.service.cache import Cache, size_of
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.jobs.search.conditions import JobFilter
from croncord.service.jobs.sorting import Entry, sort_key
from croncord.service.paging import in_order
from croncord.state.business_days import timetables_stamp
from croncord.state.state import ClusterState

_BATCH: Final = 50
_JOB_BYTES: Final = 30
_MATCH_BYTES: Final = 50
_ENTRY_BYTES: Final = 110


class _Matches(NamedTuple):
    stamp: object
    jobs: Mapping[str, Job]
    ids: frozenset[str]


class _Order(NamedTuple):
    stamp: object
    jobs: Mapping[str, Job]
    entries: Sequence[Entry]
    blocked: Sequence[Job]
    """Their calendars allow no time so far, but each `OpenTicks.next` looks further ahead."""


async def matching(
    cache: Cache,
    search: Hashable,
    state: ClusterState,
    select: Callable[[], frozenset[str] | None],
    wanted: JobFilter,
) -> frozenset[str]:
    """Return the IDs of the selected jobs that match, as of the return."""
    key = ("matching jobs", search)
    inputs = wanted.stamp(state)
    kept: _Matches = cache.find(key, inputs) or _Matches(None, {}, frozenset())
    while (stamp := (state.definitions_stamp, job_ids := select())) != kept.stamp:
        jobs = _snapshot(state, job_ids)
        changed = _changed(kept.jobs, jobs)
        ids = jobs.keys() & kept.ids
        ids.difference_update([job.id for job in changed])
        for start in range(0, len(changed), _BATCH):
            if start:  # without a pause for a few changes, steady edits cannot prolong the search
                await checkpoint()
            ids.update(job.id for job in wanted.matching(state, changed[start : start + _BATCH]))
        kept = _Matches(stamp, jobs, frozenset(ids))
        size = size_of(search) + len(jobs) * _JOB_BYTES + len(ids) * _MATCH_BYTES
        cache.put(key, inputs, kept, size)
    return kept.ids


async def ordered(
    cache: Cache,
    search: Hashable,
    state: ClusterState,
    job_ids: frozenset[str] | None,
    *,
    sort: str,
    ticks: OpenTicks,
) -> Sequence[Entry]:
    """Return the jobs as of the call, in one of the orders `BY_JOB`."""
    key = ("ordered jobs", search, sort)
    inputs = timetables_stamp(state)
    kept: _Order = cache.find(key, inputs) or _Order(None, {}, (), ())
    stamp = state.jobs.digest, job_ids
    jobs = kept.jobs if stamp == kept.stamp else _snapshot(state, job_ids)
    outdated = {job.id: job for job in kept.blocked if job.id in jobs}
    if jobs is not kept.jobs:
        outdated |= {job.id: job for job in _changed(kept.jobs, jobs)}
    field = sort.removeprefix("-")
    new = [(sort_key(it, field, state, ticks), it.id, it) async for it in paced(outdated.values())]
    blocked = [job for due, _, job in new if due is None and job.next_due and not job.spec.paused]
    if jobs is kept.jobs and len(blocked) == len(new):
        return kept.entries
    same = [it for it in kept.entries if it[1] in jobs and it[1] not in outdated]
    entries = in_order(same + new, descending=sort.startswith("-"))
    size = size_of(search) + len(jobs) * (_JOB_BYTES + _ENTRY_BYTES)
    cache.put(key, inputs, _Order(stamp, jobs, entries, blocked), size)
    return entries


def _snapshot(state: ClusterState, job_ids: frozenset[str] | None) -> dict[str, Job]:
    jobs = state.jobs.copy_entries()
    return jobs if job_ids is None else {job_id: jobs[job_id] for job_id in job_ids}


def _changed(old: Mapping[str, Job], new: Mapping[str, Job]) -> list[Job]:
    """Return the jobs that are new or were replaced."""
    return [job for job_id, job in new.items() if job_id not in old or old[job_id] is not job]
