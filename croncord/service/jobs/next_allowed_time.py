"""The next tick of a job that its calendars allow."""

from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from croncord.domain.calendar_model import Calendar
from croncord.domain.calendars import DAYS_AHEAD, closed_until
from croncord.domain.jobs.after_end import after_end_delay
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.state.state import ClusterState

LOOKED_AT: Final = 500
"""Maximum ticks examined per call; a blocked period counts as one. The next call continues the
search, up to a year ahead."""
_KNOWN_MAX: Final = 20_000
_MILLISECOND: Final = timedelta(milliseconds=1)
_NEVER: Final = datetime.max.replace(tzinfo=UTC)


class _Stretch(NamedTuple):
    """An interval in which a job's calendars block all of its ticks."""

    key: object
    """Cache key: the inputs from which it was computed."""
    first: datetime
    end: datetime
    is_open: bool
    """True if an allowed tick is at `end`; False if the search stopped there."""


def next_manual_run(state: ClusterState, job: Job) -> datetime | None:
    """Return the earliest time of a manual run of the job that was requested for later."""
    return min((run.due_at for run in state.later_runs(job.id)), default=None)


class OpenTicks:
    """Caches how long calendars block each job, to keep job lists fast."""

    def __init__(self) -> None:
        self._known: dict[str, _Stretch] = {}
        self._closed: dict[str, tuple[Calendar, datetime, datetime]] = {}
        """The last blocked interval found for each calendar, which many jobs can share."""

    def next(self, state: ClusterState, job: Job) -> datetime | None:
        """Return the job's next scheduled run; None if there is none or none was found yet."""
        due = job.next_due
        if job.spec.paused or due is None or not job.spec.calendars:
            return None if job.spec.paused else due
        timetable = Timetable(job, state.calendars)
        key = timetable.key
        known = self._known.get(job.id)
        if known is None or known.key != key or not known.first <= due <= known.end:
            known = _Stretch(key, due, due, is_open=False)
        if not known.is_open:
            far = due + timedelta(days=DAYS_AHEAD)
            known = self._continue_search(timetable, known, far)
        if len(self._known) >= _KNOWN_MAX:
            self._known.clear()
        self._known[job.id] = known
        return known.end if known.is_open else None

    def _continue_search(self, timetable: Timetable, known: _Stretch, far: datetime) -> _Stretch:
        end = known.end
        if after_end_delay(timetable.job.spec) and end < far:
            end = timetable.first_allowed(end) or _NEVER
            return known._replace(end=end, is_open=end < far and timetable.allows(end))
        for _ in range(LOOKED_AT):
            if end >= far:
                break
            tick = next(timetable.undecided(end), None)
            if tick is None:
                return known._replace(end=_NEVER)
            name = timetable.blocked_by(tick)
            if not name:
                return known._replace(end=tick, is_open=True)
            closed = next(it for it in timetable.calendars if it.spec.name == name)
            end = max(self._closed_until(closed, tick), tick + _MILLISECOND)
        return known._replace(end=end)

    def _closed_until(self, calendar: Calendar, tick: datetime) -> datetime:
        last, start, end = self._closed.get(calendar.spec.name, (None, tick, tick))
        if last is not calendar or not start <= tick < end:
            start = tick
            end = closed_until(calendar.spec, tick)
            self._closed[calendar.spec.name] = calendar, start, end
        return end
