# Replicated state: CONTRIBUTING.md says how to change it.
"""The alert for scheduled runs that the cluster delays.

The rule counts minutes with delayed runs, not the runs: one failover or stall can delay thousands
of them.
"""

from datetime import datetime, timedelta
from typing import Final

import msgspec

from croncord.domain.model import Value
from croncord.domain.runs.deferral import is_scheduled
from croncord.domain.runs.lifecycle import Reason
from croncord.domain.runs.record import Run

WINDOW_MINUTES: Final = 10
ALERT_MINUTES: Final = 3
"""Delays in this many of the last `WINDOW_MINUTES` raise the alert. It ends when there are none."""
LATE_START_SECONDS: Final = 10
"""A scheduled run that had nothing to wait for is delayed if it starts later than this."""
_WINDOW: Final = timedelta(minutes=WINDOW_MINUTES)


class Delays(Value, frozen=True, kw_only=True):
    """The cluster's recent delays."""

    minutes: tuple[datetime, ...] = ()
    """The start of each minute in which a scheduled run was delayed, oldest first."""
    alerted_at: datetime | None = None
    """When the open alert was raised."""

    def recent(self, now: datetime) -> tuple[datetime, ...]:
        """Return the minutes that still count. Later ones are from before the clock was set back."""
        return tuple(it for it in self.minutes if -timedelta(minutes=1) < now - it < _WINDOW)

    def has_ended(self, now: datetime) -> bool:
        """Return whether an alert is open although its cause is gone."""
        return self.alerted_at is not None and not self.recent(now)

    def with_delay(self, at: datetime, now: datetime) -> "Delays":
        """Add a delay that happened at the given time, and open the alert if that is due."""
        minutes = tuple(sorted({*self.minutes, at.replace(second=0, microsecond=0)}))
        minutes = Delays(minutes=minutes).recent(now)
        alerted_at = self.alerted_at or (now if len(minutes) >= ALERT_MINUTES else None)
        return msgspec.structs.replace(self, minutes=minutes, alerted_at=alerted_at)


def delayed_at(run: Run) -> datetime | None:
    """Return when cluster delay skipped a finished run or started it late, if it did."""
    if run.reason is Reason.CLUSTER_DELAY:
        return run.finished_at
    if run.started_at is None or run.assigned_at != run.decided_at:  # it may have been queued
        return None
    is_late = run.started_at - run.due_at > timedelta(seconds=LATE_START_SECONDS)
    return run.started_at if is_late and is_scheduled(run) else None
