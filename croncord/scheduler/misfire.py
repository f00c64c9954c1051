"""Misfire handling: which late ticks are caught up, at what rate, and which are recorded. Pure."""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from itertools import islice, takewhile, tee
from typing import Final

import msgspec

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, Misfire
from croncord.domain.runs.lifecycle import Reason, Trigger
from croncord.domain.runs.record import Run
from croncord.state.cluster.retention import retention_limits
from croncord.state.state import ClusterState

_RECORDS_MAX: Final = 5000
"""Maximum run records for missed ticks, regardless of retention."""
_TICKS_SCANNED_MAX: Final = 10_000
"""Maximum ticks of one job examined per pass."""


class Lateness(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs that determine whether a tick is a misfire, and why."""

    now: datetime
    after: timedelta
    """A tick decided later than this is a misfire; otherwise it is only a late start."""
    led_since: datetime | None = None
    """When this leader was elected. Earlier ticks were missed for lack of a leader."""
    passed_over: tuple[datetime, datetime] | None = None
    """The interval skipped by a forward clock jump."""

    def is_late(self, tick: datetime) -> bool:
        """Whether the misfire policy applies to the tick."""
        return self.now - tick > self.after

    def reason(self, tick: datetime) -> tuple[Reason, str]:
        """Return the reason and detail for a late tick that is not caught up."""
        led_since = self.led_since
        if self.passed_over is not None and tick <= self.passed_over[1]:
            since, until = self.passed_over
            if tick > since:
                interval = f"from {since:%Y-%m-%d %H:%M:%S} to {until:%Y-%m-%d %H:%M:%S} UTC"
                return Reason.LATE, f"the clock jumped {interval}, past the scheduled time"
            if led_since is not None:
                led_since -= until - since  # on the clock before the jump
        had_no_leader = led_since is not None and tick < led_since
        return (Reason.NO_QUORUM if had_no_leader else Reason.LATE), ""


def caught_up(
    misfire: Misfire, lateness: Lateness, batch: Sequence[datetime], newer: Iterable[datetime]
) -> frozenset[datetime]:
    """Return the late ticks of the batch that will run. `newer` are the late ticks after it."""
    window = timedelta(seconds=misfire.window_seconds)
    late = [t for t in batch if lateness.is_late(t) and lateness.now - t <= window]
    limit = _max_catch_ups(misfire)
    if limit is None:
        return frozenset(late)
    if limit == 0 or not late:
        return frozenset()
    return frozenset([*late, *islice(newer, limit)][-limit:]) & frozenset(late)


def _max_catch_ups(misfire: Misfire) -> int | None:
    """Return the maximum number of late ticks to run; None for no limit."""
    return {"skip": 0, "run_once": 1, "run_all": misfire.max_runs}[misfire.policy]


def ticks_with_rows(
    timetable: Timetable, lateness: Lateness, state: ClusterState
) -> Iterator[datetime]:
    """Yield the undecided ticks that get a run record, and at least one.

    A long outage can miss millions of ticks. Only the newest are recorded, up to the job's
    retention limit.
    """
    job, due = timetable.job, timetable.job.next_due
    assert due is not None, "it has a tick to come"
    ticks = timetable.from_next_due()
    if not lateness.is_late(due):
        return ticks
    rows = min(retention_limits(state, job.id).runs_per_job, _RECORDS_MAX)
    ticks, ahead = tee(ticks)
    late = takewhile(lateness.is_late, ahead)
    if not any(islice(late, rows, None)):  # all fit
        return ticks
    first = _first_with_row(timetable, lateness, rows)
    return ticks if first == due else timetable.undecided(first)


def _first_with_row(timetable: Timetable, lateness: Lateness, rows: int) -> datetime:
    job = timetable.job
    assert job.next_due is not None, "it has a tick to come"
    limit = _max_catch_ups(job.spec.misfire)
    behind = lateness.after
    if limit is None or timetable.calendars:  # any tick in the window may run
        behind = max(behind, timedelta(seconds=job.spec.misfire.window_seconds))
    else:
        rows = max(rows, limit)
    span = timedelta(seconds=rows)
    while True:
        start = max(job.next_due, lateness.now - behind - span)
        ticks = timetable.undecided(start)
        given_up = takewhile(lambda tick: lateness.now - tick > behind, ticks)
        newest = deque(islice(given_up, _TICKS_SCANNED_MAX), maxlen=rows)
        if start == job.next_due and len(newest) < rows:
            return job.next_due
        if len(newest) == rows:
            return newest[0]
        span *= 2


def was_caught_up(run: Run, lateness: Lateness) -> bool:
    """Whether a run's tick was late when it was decided."""
    if run.trigger is Trigger.EVERY_NODE:
        return run.decided_at - run.nominal_time > lateness.after
    return run.trigger is Trigger.CATCH_UP


def waits_for_its_turn(job: Job, *, is_late: bool) -> bool:
    """Whether a late run waits for the job's active run instead of being skipped.

    With the `run_all` misfire policy and no overlap allowed, late runs execute one at a time.
    """
    return is_late and job.spec.misfire.policy == "run_all" and job.spec.overlap == "skip"


def starts(misfire: Misfire, lateness: Lateness, runs: Iterable[Run]) -> Iterator[datetime]:
    """Yield rate-limited start times for catch-up runs, after those of earlier rounds."""
    now = lateness.now
    if misfire.per_minute is None:
        while True:
            yield now
    gap = timedelta(milliseconds=60_000 // misfire.per_minute)
    waiting = (run.due_at for run in runs if was_caught_up(run, lateness))
    newest = max(waiting, default=None)
    at = now if newest is None else max(now, newest + gap)
    while True:
        yield at
        at += gap
