"""The time window in which an assigned run may still start."""

from datetime import datetime, timedelta
from typing import Final

from croncord.domain.model import Misfire
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run

LATE_AFTER_SECONDS: Final = 30.0
"""Minimum window, even if the job's misfire window is shorter."""


def outlasts_shutdown(run: Run) -> bool:
    """Whether this is the retry after a shutdown, which waits however long its node stays off."""
    if not run.attempts or run.is_node_of_group:  # a rollout does not wait for a node
        return False
    return run.attempts[-1].reason is Reason.NODE_STOPPED


def has_passed(run: Run, misfire: Misfire, now: datetime) -> bool:
    """Return whether the run's start window has expired; `now` is the leader's time.

    The window starts at the due time or the assignment, whichever is later, because a run may have
    been queued on purpose.
    """
    if outlasts_shutdown(run):
        return False
    since = max(run.due_at, run.assigned_at or run.due_at)
    return now - since > timedelta(seconds=max(misfire.window_seconds, LATE_AFTER_SECONDS))
