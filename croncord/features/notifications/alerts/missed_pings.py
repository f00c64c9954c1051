"""Finds the pings that late heartbeat jobs have missed, so that their history shows the gap.

A ping is missed when its grace time ends; a job with a period misses one per period. The records
appear in the daily results, but open no failure, start no downstream job and do not affect
`wait_for`. A reported success or failure counts for all earlier times that are still within their
grace time. After a long outage, about the last 100 are recorded, and the earlier days are marked as
incomplete.
"""

import logging
from collections.abc import Iterator
from datetime import datetime, timedelta
from itertools import islice, takewhile
from typing import Final

from croncord.domain.heartbeats import ExpectedPing, expected_pings, grace_time
from croncord.domain.jobs.scheduled_times import with_omission
from croncord.domain.model import Job
from croncord.domain.notifications.lateness import NEVER, after_unpaused, timer_of, timer_start
from croncord.domain.notifications.model import AlertState
from croncord.errors import ScheduleError
from croncord.state.business_days import timetables_stamp
from croncord.state.heartbeats import MissedPing
from croncord.state.state import ClusterState

PER_JOB_MAX: Final = 100
_PER_CHECK: Final = 1000
_DETAIL: Final = "no success ping arrived in time"

_log = logging.getLogger(__name__)


class MissedPings:
    """Caches when each late job will have missed its next ping."""

    def __init__(self) -> None:
        self._late_at: dict[object, datetime] = {}

    def unrecorded(self, state: ClusterState, now: datetime) -> tuple[MissedPing, ...]:
        known, self._late_at = self._late_at, {}
        late = [
            (_last_recorded(job, alert_state, start), job)
            for job_id, alert_state in state.watches.items()
            if alert_state.is_late and (job := state.jobs.get(job_id))
            if job.spec.heartbeat and not job.spec.paused and (start := timer_start(alert_state))
        ]
        found: list[MissedPing] = []
        for last, job in sorted(late, key=lambda it: it[0]):  # so that every job gets its turn
            key = (job.id, job.version, last, timetables_stamp(state))
            late_at = self._late_at[key] = known.get(key) or _next_late_at(state, job, last)
            if late_at < now and len(found) < _PER_CHECK:
                found += _missed(state, job, last, now)
        return tuple(found)


def _last_recorded(job: Job, alert_state: AlertState, start: datetime) -> datetime:
    """Return the time from which the next ping counts. Pauses postpone the first of a period."""
    period = timedelta(seconds=job.spec.expect_within_seconds or 0)
    start = after_unpaused(alert_state, start, period) - period
    return max(start, alert_state.recorded_until or start)


def _unpaused_pings(
    state: ClusterState, job: Job, last: datetime, after: datetime
) -> Iterator[ExpectedPing]:
    pauses = timer_of(state.watches[job.id]).pauses
    pings = expected_pings(job, state.calendars, last, after)
    return (it for it in pings if not any(begin < it.at < end for begin, end in pauses))


def _judged_since(job: Job) -> datetime:
    """Exclude the past, to which a new period or a conversion does not apply."""
    return job.updated_at - grace_time(job)


def _next_late_at(state: ClusterState, job: Job, last: datetime) -> datetime:
    pings = _unpaused_pings(state, job, last, _judged_since(job))
    try:
        return next((it.late_at for it in pings), NEVER)
    except ScheduleError as error:  # a time zone that only other nodes know
        _log.warning("cannot compute the missed pings of %s: %s", job.name, error)
        return NEVER


def _missed(state: ClusterState, job: Job, last: datetime, now: datetime) -> list[MissedPing]:
    def times_after(after: datetime) -> list[datetime]:
        pings = islice(_unpaused_pings(state, job, last, after), PER_JOB_MAX)
        return [it.at for it in takewhile(lambda it: it.late_at < now, pings)]

    times = oldest = times_after(_judged_since(job))
    if len(oldest) == PER_JOB_MAX:  # after a long outage, skip to the latest stretch of that length
        times = times_after(now - grace_time(job) - (oldest[-1] - oldest[0])) or oldest
    details = dict.fromkeys(times, _DETAIL)
    if times != oldest:
        details[times[0]] = with_omission(_DETAIL, oldest[0])
    return [
        MissedPing(job_id=job.id, job_version=job.version, due_at=time, detail=detail)
        for time, detail in details.items()
    ]
