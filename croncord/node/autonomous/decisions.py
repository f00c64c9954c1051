"""Decides whether a delegated job's due times start, wait, or are given up. No I/O."""

from collections import deque
from collections.abc import Iterator
from datetime import datetime, timedelta
from itertools import takewhile
from typing import Final, NamedTuple

from croncord.domain.delegation import Action, Entry
from croncord.domain.jobs.scheduled_times import due_at
from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.record import recurs_since
from croncord.domain.runs.start_window import (
    LATE_AFTER_SECONDS,
    catch_up_host,
    catch_up_window,
    off_until,
)
from croncord.node.agent.starter import HEAD_START_SECONDS
from croncord.node.autonomous.journal import LocalJob
from croncord.protocol.vitals import OffPeriods

_LATE_AFTER: Final = timedelta(seconds=LATE_AFTER_SECONDS)
_HEAD_START: Final = timedelta(seconds=HEAD_START_SECONDS)
_DEFERRAL_MAX: Final = _LATE_AFTER - timedelta(seconds=1)
_DEFERRAL_LOOK: Final = timedelta(seconds=0.1)
_LOOK: Final = timedelta(seconds=1)


class Facts(NamedTuple):
    """What a node knows at one moment. Times are by its own clock."""

    node: str
    now: datetime
    monotonic: float
    instance_since: datetime
    """An earlier time may have started on another copy of this disk."""
    confirmed_at: float
    """When the last successful barrier was requested, on the monotonic clock."""
    off_periods: OffPeriods
    late_max: int
    """How many late times of one job get an entry. Older ones stay lost."""
    ahead: timedelta = timedelta()
    """How much sooner than usual a start is prepared."""


class _Time(NamedTuple):
    time: datetime
    due: datetime
    following: datetime | None


def new_entry(job: Job, time: datetime, action: Action, at: datetime, detail: str = "") -> Entry:
    return Entry(
        time=time,
        action=action,
        at=at,
        job_version=job.version,
        business_date=date_for_command(job.spec, time),
        set_back_at=recurs_since(job, time),
        parameters=Timetable(job, {}).parameter_values(time) or None,
        detail=detail,
    )


class Decider:
    """One look at a job. It sets the fields of `LocalJob` that are not stored."""

    def __init__(self, local: LocalJob, job: Job, facts: Facts, running: str) -> None:
        """Take the ID of a run of the job whose script is alive on this node as `running`."""
        self._local = local
        self._job = job
        self._facts = facts
        self._running = "" if job.spec.overlap == "allow" else running

    def entries(self) -> list[Entry]:
        """Return the next entries, of which only the last can start. Raises ScheduleError."""
        local = self._local
        now = self._facts.now
        late, current = self._late_and_current()
        waited, local.late = local.late, None
        local.look_at = current.due - _HEAD_START if current else None
        is_due = local.look_at is not None and local.look_at <= now + self._facts.ahead
        if late and not is_due and not self._facts.off_periods and catch_up_host(self._job.spec):
            self._look_in(_LOOK)
            return []
        chosen = None if is_due else self._to_catch_up(late)
        entries = [self._missed(it) for it in takewhile(lambda it: it is not chosen, late)]
        if chosen is not None:
            local.late = waited if waited and waited[0] == chosen.time else None
            entries += self._catch_up(chosen)
        elif current is not None and is_due:
            entries += self._turn(current, "started")
        if entries:
            local.look_at = now
        return entries

    def given_up(self) -> list[Entry]:
        """Return the entries of all late times, for a recall."""
        late, current = self._late_and_current()
        chosen = None if current and current.due <= self._facts.now else self._to_catch_up(late)
        return [
            self._entry(it, "returned", "") if it is chosen else self._missed(it) for it in late
        ]

    def _to_catch_up(self, late: deque[_Time]) -> _Time | None:
        return next(filter(self._may_catch_up, reversed(late)), None)

    def _late_and_current(self) -> tuple[deque[_Time], _Time | None]:
        """Return the newest late times, without reading all of a long outage, and the next time."""
        facts = self._facts
        done_until = self._local.progress.done_until
        span = timedelta(seconds=facts.late_max + self._job.spec.jitter_seconds) + _LATE_AFTER
        while True:
            start = max(done_until, facts.now - span)
            late = deque[_Time](maxlen=facts.late_max)
            current = None
            for it in self._times_after(start):
                if not self._is_late(it):
                    current = it
                    break
                late.append(it)
            if start == done_until or len(late) == facts.late_max:
                return late, current
            span *= 4

    def _times_after(self, after: datetime) -> Iterator[_Time]:
        times = self._local.times_after(after)
        time = next(times, None)
        while time is not None:
            following = next(times, None)
            due = due_at(self._job, time)
            # Times are reported in order, so jitter must not move one behind the next.
            yield _Time(time, min(due, following or due), following)
            time = following

    def _is_late(self, it: _Time) -> bool:
        if it.time == self._local.queued:
            return False
        return self._facts.now - it.due > _LATE_AFTER or it.due < self._facts.instance_since

    def _was_off(self, it: _Time) -> bool:
        is_off = off_until(self._facts.off_periods, it.time) is not None
        return is_off and bool(catch_up_host(self._job.spec))

    def _may_catch_up(self, it: _Time) -> bool:
        spec = self._job.spec
        age = self._facts.now - it.due
        if self._was_off(it):
            return False
        return age <= _LATE_AFTER or (
            spec.misfire.policy != "skip" and age <= catch_up_window(spec)
        )

    def _catch_up(self, it: _Time) -> list[Entry]:
        local = self._local
        facts = self._facts
        # After a rollback of this disk, only the cluster knows that the time has run.
        if local.late is None or facts.confirmed_at < local.late[1]:
            local.late = local.late or (it.time, facts.monotonic)
            return []
        if local.undecided_from and it.time >= local.undecided_from:  # this clock may be ahead
            return []
        return self._turn(it, "caught_up")

    def _missed(self, it: _Time) -> Entry:
        node = self._facts.node
        if self._was_off(it):
            return self._entry(it, "host_off", f"{node} has no record of being up at that time")
        return self._entry(it, "late", f"CronCord could not start runs on {node} at that time")

    def _turn(self, it: _Time, action: Action) -> list[Entry]:
        """Apply the concurrency policy."""
        local = self._local
        now = self._facts.now
        if not self._running:
            at = max(now, it.due)
            local.delay = at - it.due
            local.queued = None
            return [new_entry(self._job, it.time, action, at)]
        # A script that started late must not cost the next time its run.
        if now < it.due + min(local.delay, _DEFERRAL_MAX):
            local.look_at = max(it.due, now + _DEFERRAL_LOOK)
            return []
        detail = f"run {self._running} was still active"
        if self._job.spec.overlap == "skip":
            return [self._entry(it, "overlap", detail)]
        if it.following is not None and it.following <= now:
            return [self._entry(it, "queue_full", f"{detail}, and a newer run waits instead")]
        local.queued = it.time
        local.look_at = now + _LOOK
        return []

    def _look_in(self, delay: timedelta) -> None:
        soon = self._facts.now + delay
        self._local.look_at = min(self._local.look_at or soon, soon)

    def _entry(self, it: _Time, action: Action, detail: str) -> Entry:
        return new_entry(self._job, it.time, action, self._facts.now, detail)
