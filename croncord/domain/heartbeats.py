"""When the next ping of a heartbeat job is expected. It needs time zones, so it is not replicated."""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from typing import Final, NamedTuple

from croncord.domain.calendar_model import Calendar
from croncord.domain.calendars import closed_until
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.domain.notifications.model import Watch

_EARLY_MAX: Final = timedelta(minutes=1)
_MILLISECOND: Final = timedelta(milliseconds=1)
_BLOCKED_PERIODS_MAX: Final = 500


class ExpectedPing(NamedTuple):
    at: datetime
    late_at: datetime


def expected_ping(
    job: Job, watch: Watch | None, calendars: Mapping[str, Calendar]
) -> ExpectedPing | None:
    """Return the first success that a heartbeat job has yet to report. Raises ScheduleError."""
    spec, limit = job.spec, job.spec.late_after_seconds
    if not spec.heartbeat or spec.paused or limit is None or watch is None or watch.since is None:
        return None
    if spec.expect_within_seconds:
        due = watch.since + timedelta(seconds=spec.expect_within_seconds)
        return ExpectedPing(due, watch.since + timedelta(seconds=limit))
    timetable = Timetable(job, calendars).with_external_runs()
    for tick in _allowed_times(timetable, calendars, watch.since):
        if not _is_slightly_early(timetable, watch.since, tick):
            return ExpectedPing(tick, tick + timedelta(seconds=limit))
    return None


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
