"""The warning for a job that is due on dates on which a job in its `wait_for` is not."""

from collections.abc import Iterator
from datetime import date, datetime, timedelta
from itertools import islice
from typing import Final

from croncord.clock.pacing import paced
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, JobSpec, WaitCondition
from croncord.domain.runs.business_date import business_date, day_start
from croncord.schedule import after_end_seconds
from croncord.scheduler.waits import awaited_date
from croncord.state.state import ClusterState

_DATES_COMPARED: Final = 31
_PROBES_MAX: Final = 500
_DAY: Final = timedelta(days=1)
_INSTANT: Final = timedelta(milliseconds=1)
_PAST_BLOCKED_TIME: Final = timedelta(minutes=30)


async def date_warnings(
    state: ClusterState, job: Job, upstream: dict[WaitCondition, Job], now: datetime
) -> list[str]:
    """Compare the job's next business dates with those of the upstream jobs that have only a schedule."""
    upcoming = islice(_due_dates(state, job, now), _DATES_COMPARED)
    dates = [day async for day in paced(upcoming)]
    found = []
    for condition, other in upstream.items():
        spec = other.spec
        if spec.after or spec.schedule == ("@manual",) or after_end_seconds(spec.schedule):
            continue
        wanted = dict.fromkeys(awaited_date(state, job, condition, day) for day in dates)
        today = business_date(spec, now)
        lacking = [it async for it in paced(wanted) if it > today and not _is_due(state, other, it)]
        if lacking:
            listed = ", ".join(map(str, lacking[:3])) + (" and later dates" if lacking[3:] else "")
            found.append(
                f"This job waits for {other.name!r}, which is not scheduled for {listed}. Those "
                "waits would expire. Give both jobs the same days and calendars."
            )
    return found


def _is_due(state: ClusterState, job: Job, day: date) -> bool:
    return next(_due_dates(state, job, day_start(job.spec, day), last=day), None) == day


def _due_dates(
    state: ClusterState, job: Job, since: datetime, last: date = date.max
) -> Iterator[date]:
    """Yield the business dates that have a scheduled time which the job's calendars allow."""
    timetable = Timetable(job, state.calendars)
    for _ in range(_PROBES_MAX):
        tick = timetable.first_after(since - _INSTANT)
        if tick is None or (day := business_date(job.spec, tick)) > last:
            return
        if timetable.blocked_by(tick):
            since = tick + _PAST_BLOCKED_TIME
        else:
            yield day
            since = day_start(job.spec, day + _DAY)


def endless_wait_warnings(spec: JobSpec) -> list[str]:
    """Warn if one run of an `@after-end` job can block all later ones."""
    if spec.wait_until or after_end_delay(spec) is None:
        return []
    if spec.target.every_node and any(it.file for it in spec.wait_for):
        cause = "one node without a file stops this job on all nodes"
    elif any(it.job or "{date" in it.file for it in spec.wait_for):
        cause = "a condition that is never met for one business date stops this job"
    else:
        return []
    return [f"With @after-end, a run waits indefinitely, so {cause}. Set wait_until."]
