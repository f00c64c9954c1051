# Replicated state: CONTRIBUTING.md says how to change it.
"""The scheduled time of an `@after-end` job; `croncord.state.runs.after_end` stores it."""

from datetime import datetime, timedelta
from typing import Final

from croncord.domain.model import Job, JobSpec
from croncord.domain.runs.gates import outside_dates
from croncord.domain.runs.lifecycle import Trigger
from croncord.domain.runs.record import Run
from croncord.errors import ScheduleError
from croncord.text.schedule_syntax import after_end_seconds

_SCHEDULED: Final = frozenset({Trigger.SCHEDULE, Trigger.CATCH_UP, Trigger.EVERY_NODE})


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


def is_replaced_by_edit(run: Run, spec: JobSpec) -> bool:
    """Whether an edit ends the run's wait, which could otherwise keep the old version forever."""
    if run.wait is not None and run.wait.continues_work:
        return False
    return run.is_waiting and is_from_schedule(run) and after_end_delay(spec) is not None


def due_after_end(job: Job, delay: timedelta, at: datetime) -> datetime | None:
    """Return the next scheduled time from `at` on, without regard to calendars."""
    if job.last_ended_at is not None:
        at = max(at, job.last_ended_at + delay)
    if job.decided_until is not None:  # the same time would give the same run ID
        at = max(at, job.decided_until + timedelta(milliseconds=1))
    at = max(at, job.spec.start_at or at)
    return None if outside_dates(job, at) else at
