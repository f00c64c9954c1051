"""Upcoming runs: infrequent jobs listed individually, frequent jobs grouped by interval."""

from contextlib import aclosing
from datetime import datetime, timedelta
from heapq import nsmallest
from operator import itemgetter

import msgspec

from croncord.clock.pacing import checkpoint
from croncord.domain.jobs.scheduled_times import pace
from croncord.domain.model import Job
from croncord.operations.timeline import Coming, NextJob, Pace
from croncord.service.jobs.next_allowed_time import OpenTicks
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

OFTEN_SECONDS = 3600
"""Jobs with at most this interval count as frequent."""
_SELDOM_MAX, _JOBS_PER_GROUP = 8, 3
_BATCH = 50


async def coming(
    state: ClusterState, job_ids: frozenset[str] | None, now: datetime, open_ticks: OpenTicks
) -> Coming:
    """Return the next runs of these jobs, or of all jobs for None.

    Looks an hour ahead, and further until enough infrequent jobs are found, so the cost follows what
    is due and not the number of jobs.
    """
    seldom: list[NextJob] = []
    later: list[NextJob] = []
    often: dict[int, list[tuple[datetime, str, Job]]] = {}
    # `now` is rounded down to the minute. Add another: a run is scheduled before it is due, and
    # then the job's next time applies.
    hour_ahead = now + timedelta(seconds=OFTEN_SECONDS, minutes=2)
    async with aclosing(open_ticks.in_order(state, job_ids)) as due:
        count = 0
        async for at, job in due:
            if at > hour_ahead and len(seldom) >= _SELDOM_MAX:
                break
            count += 1
            if count % _BATCH == 0:
                await checkpoint()
            spec = job.spec
            seconds = pace(spec.schedule, spec.timezone)
            if seconds is not None and seconds <= OFTEN_SECONDS and at <= hour_ahead:
                often.setdefault(seconds, []).append((at, spec.name, job))
                continue
            found = seldom if seconds is None or seconds > OFTEN_SECONDS else later
            if len(found) < _SELDOM_MAX:
                found.append(_next_job(job, at))
    seldom = nsmallest(_SELDOM_MAX, [*seldom, *_delayed_manual_runs(state, job_ids)], key=_order)
    seldom += later[: _SELDOM_MAX - len(seldom)]
    return Coming(
        seldom=sorted(seldom, key=_order),
        often=[
            Pace(
                every_seconds=seconds,
                total=len(jobs),
                jobs=[
                    _next_job(job, at)
                    for at, _, job in nsmallest(_JOBS_PER_GROUP, jobs, key=itemgetter(0, 1))
                ],
            )
            for seconds, jobs in sorted(often.items())
        ],
    )


def _delayed_manual_runs(state: ClusterState, job_ids: frozenset[str] | None) -> list[NextJob]:
    """Return the next manual runs that were requested for a later time."""
    later = [run for job_id in state.jobs_with_later_runs() for run in state.later_runs(job_id)]
    jobs = ((run, state.jobs.get(run.job_id)) for run in later)
    seen = (
        (job, run.due_at) for run, job in jobs if job and (job_ids is None or job.id in job_ids)
    )
    first = nsmallest(_SELDOM_MAX, seen, key=lambda it: (it[1], it[0].name))
    return [_once(job, at) for job, at in first]


def _once(job: Job, at: datetime) -> NextJob:
    """Return the entry for a delayed manual run, with `@at` instead of the job's schedule."""
    schedule = [f"@at {iso_utc(at)}"]
    return msgspec.structs.replace(_next_job(job, at), schedule=schedule, timezone="UTC")


def _order(job: NextJob) -> tuple[str, str]:
    return job.at, job.name


def _next_job(job: Job, at: datetime) -> NextJob:
    return NextJob(
        id=job.id,
        name=job.spec.name,
        schedule=list(job.spec.schedule),
        timezone=job.spec.timezone,
        at=iso_utc(at),
    )
