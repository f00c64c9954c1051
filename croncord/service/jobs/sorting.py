"""Sort orders of the job list. Indexed orders serve a page without scanning all jobs."""

from collections.abc import Collection, Iterator
from datetime import UTC, datetime, timedelta

from croncord.domain.model import Job
from croncord.domain.runs.record import milliseconds
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.service.paging import Key, Position, bad_cursor
from croncord.state.state import ClusterState

SORTS = ("name", "next_run", "last_run", "updated_at")
KEPT = ("name", "next_run", "last_run")
"""The orders that the state indexes. `next_run` is usable only while there are no calendars."""
BY_JOB = ("next_run", "updated_at")
"""The orders that depend only on the jobs and the calendars, and not on runs."""

Entry = tuple[Key, str, Job]

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_PASSED_PER_SORTED = 16
"""Sorting one job costs as much as skipping this many in an index."""


def sort_key(job: Job, sort: str, state: ClusterState, ticks: OpenTicks) -> Key:
    """Return the job's sort key; None sorts last."""
    if sort == "name":
        return job.name
    if sort == "next_run":
        due = ticks.next(state, job)
        return None if due is None else milliseconds(due)
    if sort == "updated_at":
        return milliseconds(job.updated_at)
    due = state.last_due(job.id)
    return None if due is None else milliseconds(due)


def is_kept(state: ClusterState, sort: str, job_ids: frozenset[str] | None) -> bool:
    """Whether the order is indexed, and scanning the index is cheaper than sorting these jobs."""
    if job_ids is not None and len(job_ids) * _PASSED_PER_SORTED < len(state.jobs):
        return False
    return sort in KEPT and not (sort == "next_run" and state.calendars)


def follow(
    state: ClusterState, sort: str, job_ids: frozenset[str] | None, after: Position | None
) -> Iterator[Entry]:
    """Yield the jobs after a position in an indexed order. `sort` may begin with `-`.

    `job_ids` restricts the result. Raises Invalid if the position is not from this order.
    """
    key = sort.removeprefix("-")
    descending = sort.startswith("-")
    wanted = state.jobs if job_ids is None else job_ids
    if key == "name":
        return _by_name(state, wanted, after, descending=descending)
    return _by_time(state, key, wanted, after, descending=descending)


def _by_name(
    state: ClusterState, wanted: Collection[str], after: Position | None, *, descending: bool
) -> Iterator[Entry]:
    name = None
    if after is not None:
        if not isinstance(after.key, str):
            raise bad_cursor()
        name = after.key
    jobs = state.jobs_by_name(name, descending=descending)
    return ((job.name, job.id, job) for job in jobs if job.id in wanted)


def _by_time(
    state: ClusterState,
    sort: str,
    wanted: Collection[str],
    after: Position | None,
    *,
    descending: bool,
) -> Iterator[Entry]:
    ticks = OpenTicks()
    if after is None or after.key is not None:
        jobs_from = state.jobs_by_tick if sort == "next_run" else state.jobs_by_last_run
        place = None if after is None else (_instant(after.key), after.id)
        for job in jobs_from(place, descending=descending):
            if job.id in wanted and (key := sort_key(job, sort, state, ticks)) is not None:
                yield key, job.id, job
    seen = after.id if after is not None and after.key is None else ""
    for job in state.jobs_by_id(seen):
        if job.id in wanted and sort_key(job, sort, state, ticks) is None:
            yield None, job.id, job


def _instant(key: Key) -> datetime:
    try:
        if isinstance(key, int):
            return _EPOCH + timedelta(milliseconds=key)
    except OverflowError:
        pass
    raise bad_cursor()
