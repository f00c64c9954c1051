# Replicated state: CONTRIBUTING.md says how to change it.
"""Runs of external jobs: the state between pings, and their timeouts.

An external run gets its run record only when it ends, because no node runs it.
"""

from datetime import date, datetime, timedelta
from typing import Final

from croncord.domain.model import Instant, JobSpec, Value
from croncord.domain.runs.lifecycle import RunState

DEFAULT_TIMEOUT_SECONDS: Final = 24 * 3600
"""Applies to jobs without `timeout_seconds`."""
RUNS_MAX: Final = 100
"""Maximum number of active runs per ping URL, and of remembered ended runs."""
MESSAGE_CHARACTERS_MAX: Final = 4000
"""Only this much of the end of the text that a run sends before its result is stored."""
REPEAT_WINDOW: Final = timedelta(hours=1)
"""A ping that repeats a `rid` later than this belongs to a new run: some clients reuse their IDs."""


class ActiveRun(Value, frozen=True, kw_only=True):
    """An external run that reported its start, and no result yet."""

    id: str
    rid: str = ""
    """Digest of the ID that the client gave the run; empty if it gave none."""
    started_at: Instant
    business_date: date | None = None
    messages: str = ""
    """The bodies of its `start` and `log` pings."""
    alerted_too_long: bool = False
    alerted_deadline: bool = False

    def is_timed_out(self, spec: JobSpec, now: datetime) -> bool:
        return now - self.started_at >= timedelta(seconds=timeout_seconds(spec))

    def needs_too_long_alert(self, spec: JobSpec, now: datetime) -> bool:
        """Return whether the run has exceeded `notify.too_long_seconds` without an alert so far."""
        limit = spec.notify.too_long_seconds
        if limit is None or self.alerted_too_long:
            return False
        return now - self.started_at > timedelta(seconds=limit)


class EndedRun(Value, frozen=True, kw_only=True):
    """The data needed to recognize a repeated or late result of an external run."""

    rid: str = ""
    state: RunState
    started_at: Instant | None = None
    business_date: date | None = None
    ended_at: Instant


class ExternalRuns(Value, frozen=True, kw_only=True):
    """The runs of one ping URL, oldest first."""

    job_id: str
    count: int = 0
    """Runs so far. It gives runs that start in the same millisecond different IDs."""
    active: tuple[ActiveRun, ...] = ()
    ended: tuple[EndedRun, ...] = ()
    """The last one of each `rid`."""
    messages: str = ""
    """The bodies of `log` pings that belong to no active run. The next run gets them."""

    def active_run(self, rid: str) -> ActiveRun | None:
        """Return the run that a ping with this `rid` belongs to: the one that started last."""
        return next((run for run in reversed(self.active) if run.rid == rid), None)

    def messages_of(self, rid: str) -> str:
        """Return the text that precedes the body of a result with this `rid` in the run's log."""
        return (self.active_run(rid) or self).messages


def timeout_seconds(spec: JobSpec) -> float:
    """Return how long the result of an external run is awaited after its start."""
    return spec.timeout_seconds or DEFAULT_TIMEOUT_SECONDS
