"""Order and pagination of the timeline's jobs."""

import re
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Final

from croncord.clock.pacing import checkpoint, paced
from croncord.domain.model import Job
from croncord.domain.runs.record import milliseconds
from croncord.features.timeline.operations import TimelineQuery
from croncord.features.timeline.plan import Plan
from croncord.features.timeline.results import Results
from croncord.service.paging import bad_cursor, page

_CURSOR: Final = re.compile(r"([0-9]{1,13})~(.+)")
_RUNNING, _PLANNED, _RAN, _IDLE = range(4)
_FAR_FUTURE_MS: Final = 10**13
_SCANNED_MAX: Final = 4000
_SCANNED_PER_ROW: Final = 3
_JOBS_AT_ONCE: Final = 50
_Entry = tuple[str, str, Job]
_Page = tuple[list[Job], str | None]


def split_cursor(cursor: str, now: datetime) -> tuple[datetime, str]:
    """Return the time of the first page, and the position in the list.

    All pages use the order of that time. Otherwise, frequent jobs would be next on every page.
    """
    if not cursor:
        return now, ""
    found = _CURSOR.fullmatch(cursor)
    if found is None:
        raise bad_cursor()
    return datetime.fromtimestamp(int(found[1]) / 1000, UTC), found[2]


def join_cursor(ordered_at: datetime, position: str | None) -> str | None:
    return position and f"{milliseconds(ordered_at)}~{position}"


async def page_of(
    jobs: Sequence[Job], query: TimelineQuery, position: str, plan: Plan, results: Results
) -> _Page:
    """Return the jobs after the position, and the next position."""
    paging = partial(page, descending=False, limit=query.limit, cursor=position)
    if query.sort == "name":
        return paging([(job.name.casefold(), job.id, job) async for job in paced(jobs)])
    entries = []
    others = []
    running = results.running_jobs()
    for index, job in enumerate(jobs):
        if not index % _JOBS_AT_ONCE:
            await checkpoint()
        if job.id in running:
            entries.append(_entry(_RUNNING, 0, job))
        elif query.sort == "next_run" and (first := await plan.first(job)):
            entries.append(_entry(_PLANNED, milliseconds(first), job))
        else:
            others.append(job)
    shown, following = paging(entries)
    if following or not others:
        return shown, following
    return await _with_past(others, entries, paging, query.limit, results)


async def _with_past(
    others: Sequence[Job],
    entries: list[_Entry],
    paging: Callable[[list[_Entry]], _Page],
    rows: int,
    results: Results,
) -> _Page:
    """Fill the page with the other jobs, by their last run."""
    # A scan usually fills the page, and costs far less than a lookup for each job.
    most = min(len(others), _SCANNED_MAX)
    for limit in sorted({min(_SCANNED_PER_ROW * rows, most), most}):
        newest, has_more = await results.last_among_newest(limit)
        ran = (job for job in others if job.id in newest)
        scanned = [_past_entry(job, newest[job.id]) async for job in paced(ran)]
        shown, following = paging(entries + scanned)
        if following:
            return shown, following
        if not has_more:
            break
    entries += scanned
    async for job in paced(others):
        if job.id not in newest:
            entries.append(_past_entry(job, await results.last(job.id) if has_more else None))
    return paging(entries)


def _past_entry(job: Job, last: datetime | None) -> _Entry:
    return _entry(_RAN, _FAR_FUTURE_MS - milliseconds(last), job) if last else _entry(_IDLE, 0, job)


def _entry(group: int, rank: int, job: Job) -> _Entry:
    return f"{group}{rank:014}{job.name}", job.id, job
