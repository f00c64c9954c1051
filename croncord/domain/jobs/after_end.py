# Replicated state: CONTRIBUTING.md says how to change it.
"""The scheduled time of an `@after-end` job; `croncord.state.runs.after_end` stores it."""

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Final

from croncord.domain.calendars import DAYS_AHEAD, closed_by, closed_until
from croncord.domain.model import Calendar, Job, JobSpec
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.record import Run
from croncord.errors import ScheduleError
from croncord.schedule import after_end_seconds

_SCHEDULED: Final = frozenset({Trigger.SCHEDULE, Trigger.CATCH_UP, Trigger.EVERY_NODE})
_PERIODS_MAX: Final = 200


def after_end_delay(spec: JobSpec) -> timedelta | None:
    """Return the time between the job's runs; None if it has another kind of schedule."""
    try:
        seconds = after_end_seconds(spec.schedule)
    except ScheduleError:  # validation reports it; the state machine must not raise
        return None
    return None if seconds is None else timedelta(seconds=seconds)


def is_from_schedule(run: Run) -> bool:
    """Whether the schedule created the run, and not a user, a job or a node that booted."""
    return run.trigger in _SCHEDULED and not run.by


def due_after_end(job: Job, delay: timedelta, at: datetime) -> datetime | None:
    """Return the next scheduled time from `at` on, without regard to calendars."""
    if job.last_ended_at is not None:
        at = max(at, job.last_ended_at + delay)
    if job.decided_until is not None:  # the same time would give the same run ID
        at = max(at, job.decided_until + timedelta(milliseconds=1))
    return first_allowed(job.spec, (), at)


def first_allowed(spec: JobSpec, calendars: Sequence[Calendar], at: datetime) -> datetime | None:
    """Return the first time from `at` on that the job's dates and these calendars allow.

    After a year or `_PERIODS_MAX` blocked periods, return the time from which to search again.
    Calendars need time zone data, so the state machine passes none.
    """
    at = first = max(at, spec.start_at or at)
    for _ in range(_PERIODS_MAX):
        closed = next((it for it in calendars if closed_by([it], at)), None)
        if closed is None or (at - first).days >= DAYS_AHEAD:
            break
        until = closed_until(closed.spec, at)
        at = until if until > at else at.replace(second=0, microsecond=0) + timedelta(minutes=1)
    return at if spec.end_at is None or at < spec.end_at else None
