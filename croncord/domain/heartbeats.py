"""When the next ping of a heartbeat job is expected. It needs time zones, so it is not replicated."""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from itertools import count
from typing import Final, NamedTuple

from croncord.domain.calendar_model import Calendar
from croncord.domain.calendars import closed_until
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.domain.notifications.model import AlertState

_EARLY_MAX: Final = timedelta(minutes=1)
_MILLISECOND: Final = timedelta(milliseconds=1)
_BLOCKED_PERIODS_MAX: Final = 500


class ExpectedPing(NamedTuple):
    at: datetime
    late_at: datetime


def expected_ping(
    job: Job, alert_state: AlertState | None, calendars: Mapping[str, Calendar]
) -> ExpectedPing | None:
    """Return the first success that a heartbeat job has yet to report. Raises ScheduleError."""
    if alert_state is None or alert_state.since is None:
        return None
    return next(expected_pings(job, calendars, alert_state.since, alert_state.since), None)


def expected_pings(
    job: Job, calendars: Mapping[str, Calendar], last_ping: datetime, after: datetime
) -> Iterator[ExpectedPing]:
    """Yield the pings that are due after both times, if none arrives. Raises ScheduleError."""
    spec, after = job.spec, max(last_ping, after)
    if not spec.heartbeat or spec.paused or spec.late_after_seconds is None:
        return
    grace = grace_time(job)
    if spec.expect_within_seconds:
        period = timedelta(seconds=spec.expect_within_seconds)
        times = (last_ping + it * period for it in count((after - last_ping) // period + 1))
    else:
        timetable = Timetable(job, calendars).with_external_runs()
        allowed = _allowed_times(timetable, calendars, after)
        times = (it for it in allowed if not _is_slightly_early(timetable, last_ping, it))
    yield from (ExpectedPing(it, it + grace) for it in times)


def grace_time(job: Job) -> timedelta:
    spec = job.spec
    return timedelta(seconds=(spec.late_after_seconds or 0) - (spec.expect_within_seconds or 0))


def _allowed_times(
    timetable: Timetable, calendars: Mapping[str, Calendar], after: datetime
) -> Iterator[datetime]:
    for _ in range(_BLOCKED_PERIODS_MAX):
        tick = timetable.first_after(after)
        if tick is None:
            return
        if name := timetable.blocked_by(tick):
            after = max(tick, closed_until(calendars[name].spec, tick) - _MILLISECOND)
        else:
            yield tick
            after = tick


def _is_slightly_early(timetable: Timetable, ping: datetime, tick: datetime) -> bool:
    """Whether the ping counts for the later time, because the external clock may be ahead.

    It must be much nearer to that time than to the previous one, whose run may have sent it.
    """
    early = tick - ping
    return early <= _EARLY_MAX and timetable.first_after(tick - 10 * early) == tick
