"""When the next ping of a heartbeat job is expected. It needs time zones, so it is not replicated."""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from itertools import count
from typing import Final, NamedTuple

from croncord.domain.calendar_model import Calendar
from croncord.domain.calendars import closed_until
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.domain.notifications.lateness import after_unpaused, expires_at, timer_of, timer_start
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
    if alert_state is None or not job.spec.heartbeat or not (start := timer_start(alert_state)):
        return None
    if not job.spec.has_ping_schedule:
        period = timedelta(seconds=job.spec.expect_within_seconds or 0)
        due = after_unpaused(alert_state, start, period)
        return ExpectedPing(due, expires_at(job, alert_state))
    after = excused_until(job, alert_state, calendars, start)
    tick = next(_owed_times(job, calendars, start, after), None)
    if tick is None:
        return None
    return ExpectedPing(tick, after_unpaused(alert_state, tick, grace_time(job)))


def excused_until(
    job: Job, alert_state: AlertState, calendars: Mapping[str, Calendar], start: datetime
) -> datetime:
    """Return the time after which a job's scheduled times need a success. The timer is from `start`.

    The times in a pause need none. But of the pauses that are shorter than the job's limit, only
    one excuses times: a daily minute at the time of the ping must not hide that the pings have ended.
    """
    after = start
    limit = timedelta(seconds=job.spec.late_after_seconds or 0)
    has_short_pause = False
    for begin, end in timer_of(alert_state).pauses:
        tick = next(_owed_times(job, calendars, start, after), None)
        if tick is None or tick < begin:
            break
        if tick >= end:
            continue
        is_short = end - begin < limit
        if is_short and has_short_pause:
            break
        after, has_short_pause = end, has_short_pause or is_short
    return after


def expected_pings(
    job: Job, calendars: Mapping[str, Calendar], last_ping: datetime, after: datetime
) -> Iterator[ExpectedPing]:
    """Yield the pings that are due after both times, if none arrives. Raises ScheduleError.

    The job's calendars, `start_at`, `end_at` and `dst` policy decide which times are expected.
    """
    spec, after = job.spec, max(last_ping, after)
    if not spec.heartbeat or spec.late_after_seconds is None:
        return
    grace = grace_time(job)
    if spec.expect_within_seconds:
        period = timedelta(seconds=spec.expect_within_seconds)
        times: Iterator[datetime] = (
            last_ping + it * period for it in count((after - last_ping) // period + 1)
        )
    else:
        times = _owed_times(job, calendars, last_ping, after)
    yield from (ExpectedPing(it, it + grace) for it in times)


def grace_time(job: Job) -> timedelta:
    spec = job.spec
    return timedelta(seconds=(spec.late_after_seconds or 0) - (spec.expect_within_seconds or 0))


def _owed_times(
    job: Job, calendars: Mapping[str, Calendar], last_success: datetime, after: datetime
) -> Iterator[datetime]:
    timetable = Timetable(job, calendars).with_external_runs()
    allowed = _allowed_times(timetable, calendars, after)
    return (it for it in allowed if not _is_slightly_early(timetable, last_success, it))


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
    It can be early by at most one minute, and at most a tenth of the time between the two.
    """
    early = tick - ping
    return early <= _EARLY_MAX and timetable.first_after(tick - 10 * early) == tick
