"""Late alerts: when a job's next success is expected, given its schedule and calendars.

`expect_within_seconds` counts from the last success. Pauses and gaps in the schedule do not count,
so a job that runs only in office hours raises no alert at night.
"""

from collections.abc import Container
from datetime import datetime, timedelta
from functools import partial
from typing import Final

import msgspec

from croncord.domain.heartbeats import excused_until
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.scheduled_times import pace
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.domain.notifications.lateness import NEVER, after_unpaused
from croncord.domain.notifications.model import AlertState
from croncord.service.jobs.heartbeats import next_ping
from croncord.state.business_days import timetables_stamp
from croncord.state.state import ClusterState

_NOTHING: Final = AlertState()
_AT_ONCE: Final = 1000
"""Maximum number of calendar-blocked scheduled times to skip in one check."""


class _Expected(msgspec.Struct, frozen=True):
    at: datetime
    is_found: bool = True
    """False if all scheduled times up to `at` are blocked and the search must continue."""


class Expectations:
    """Caches each job's expected success time until the job or its last success changes."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[object, _Expected]] = {}

    def is_late(self, state: ClusterState, job: Job, since: datetime, now: datetime) -> bool:
        """Check whether a job whose timer has started at `since` is overdue."""
        alert_state = state.watches.get(job.id, _NOTHING)
        if job.spec.heartbeat:
            return self._ping_deadline(state, job, (since, alert_state.timer)) < now
        timetable = Timetable(job, state.calendars)
        key = (job.version, since, alert_state.timer, timetable.key)
        known, expected = self._known.get(job.id, (None, _Expected(since, is_found=False)))
        if known != key:
            expected = _Expected(since, is_found=False)
        if not expected.is_found and expected.at < now:
            expected = _find_expected(state, timetable, since, expected.at)
            self._known[job.id] = key, expected
        return expected.is_found and expected.at < now

    def _ping_deadline(self, state: ClusterState, job: Job, timer: object) -> datetime:
        key = (job.version, timer, timetables_stamp(state))
        if job.id not in self._known or self._known[job.id][0] != key:
            ping = next_ping(state, job)
            self._known[job.id] = key, _Expected(ping.late_at if ping else NEVER)
        return self._known[job.id][1].at

    def keep(self, jobs: Container[str]) -> None:
        """Drop the cache entries of all other jobs."""
        self._known = {job_id: known for job_id, known in self._known.items() if job_id in jobs}


def _find_expected(
    state: ClusterState, timetable: Timetable, since: datetime, after: datetime
) -> _Expected:
    """Find the first allowed scheduled time after `after`, and when its success is due."""
    job = timetable.job
    limit = timedelta(seconds=job.spec.expect_within_seconds or 0)
    alert_state = state.watches.get(job.id, _NOTHING)
    later = partial(after_unpaused, alert_state)
    expiry = later(since, limit)
    if job.spec.schedule == ("@manual",):
        return _Expected(expiry)
    if delay := after_end_delay(job.spec):
        due = timetable.first_allowed(max(later(since, delay), after))
        if due is None or timetable.blocked_by(due):
            return _Expected(due or NEVER, is_found=False)
        return _Expected(later(due, limit - delay if limit > delay else limit))
    excused = excused_until(job, alert_state, state.calendars, since)
    for count, tick in enumerate(timetable.after(max(after, excused))):
        if timetable.ran_early(tick) and job.decided_until and job.decided_until <= since:
            continue
        if timetable.allows(tick) and not timetable.is_left_out(tick):
            if tick <= expiry and excused == since:
                return _Expected(expiry)
            return _Expected(max(expiry, later(tick, _grace(timetable, since, limit))))
        if count == _AT_ONCE:
            return _Expected(tick, is_found=False)
    return _Expected(NEVER)


def _grace(timetable: Timetable, since: datetime, limit: timedelta) -> timedelta:
    """Return the time allowed for a success after the first scheduled time following a gap.

    This assumes that a run one regular interval earlier had succeeded and taken as long as the last
    one.
    """
    spec = timetable.job.spec
    usual = timedelta(seconds=pace(spec.schedule, spec.timezone) or 0)
    if not usual or usual >= limit:
        return limit
    last = timetable.first_after(since - usual)
    took = since - last if last is not None and last <= since else timedelta()
    return limit - usual + took
