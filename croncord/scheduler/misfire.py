"""Misfire handling: which late ticks are caught up, at what rate, and which are recorded. Pure."""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from functools import cache
from itertools import chain, islice, takewhile, tee
from typing import Final

import msgspec

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, JobSpec, Misfire
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.deferral import Skip, is_scheduled
from croncord.domain.runs.explanation import when
from croncord.domain.runs.lifecycle import WITHOUT_NODE, Reason, RunState, Trigger
from croncord.domain.runs.record import Run, run_id
from croncord.domain.runs.start_window import catch_up_host, catch_up_window, off_until
from croncord.errors import ScheduleError
from croncord.scheduler.placement import Placer
from croncord.scheduler.planner_input import PlannerInput, PlannerTimeouts
from croncord.state.cluster.retention import retention_limits
from croncord.state.command import Command
from croncord.state.runs.missed_times import MISSED_TIMES, MissedTimes
from croncord.state.runs.results import ConcludeRuns, Conclusion
from croncord.state.runs.scheduling import CatchUp, DecideCatchUps, Decision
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


def current_and_late_jobs(
    state: ClusterState, lateness: Lateness, limit: int
) -> tuple[Iterator[Job], Iterator[Job]]:
    """Return the jobs that one plan considers: up to `limit` of each kind."""
    border = (lateness.now - lateness.after, "")
    current = state.jobs_by_tick(border)
    late = state.jobs_by_tick(border, descending=True)
    return islice(current, limit), islice(late, limit)


def caught_up(
    spec: JobSpec, lateness: Lateness, batch: Sequence[datetime], newer: Iterable[datetime]
) -> frozenset[datetime]:
    """Return the late ticks of the batch that will run. `newer` are the late ticks after it."""
    misfire = spec.misfire
    window = catch_up_window(spec)
    if catch_up_host(spec) and batch and not lateness.is_late(batch[-1]):
        return frozenset()  # the current run stands for the late ones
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
    job = timetable.job
    due = timetable.job.next_due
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


def is_paced(run: Run, lateness: Lateness) -> bool:
    """Whether this is a rate-limited catch-up run that is not due yet and blocks no other run."""
    return was_caught_up(run, lateness) and run.attempt == 1 and run.due_at > lateness.now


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


class HostCatchUps:
    """The rules of `misfire.if_host_was_up`, for one plan. See DESIGN.md.

    The catch-up of a time that was already missed is a second record for that time. A `host_off`
    record leaves the failure open until a run succeeds.
    """

    def __init__(self, state: ClusterState, facts: PlannerInput, placer: Placer) -> None:
        self._state = state
        self._facts = facts
        self._placer = placer

    def ends(self, lateness: Lateness, until: datetime, limits: PlannerTimeouts) -> list[Command]:
        """Return what has to be committed before the ticks up to `until` are decided."""
        facts = self._facts
        limit = limits.batch + len(facts.postponed)
        current, late = current_and_late_jobs(self._state, lateness, limit)
        due = chain(late, takewhile(lambda it: _is_due(it, until), current))
        ends = tuple(islice(self._superseded(due), limits.records)) if facts.knows_time else ()
        command = ConcludeRuns(at=facts.now, by=facts.by, term=facts.term, conclusions=ends)
        return [command] if ends else []

    def decisions(self, until: datetime, limit: int) -> list[Command]:
        """Decide about the missed times of the jobs that are not due again by `until`."""
        facts = self._facts
        jobs = tuple(islice(self._catch_ups(until), limit))
        command = DecideCatchUps(at=facts.now, by=facts.by, term=facts.term, jobs=jobs)
        return [command] if jobs else []

    def awaits_report(self, run: Run, job: Job) -> bool:
        """Whether the run's node counts as usable, but has not said when its host was off."""
        node = self._usable_host(run, job)
        return bool(node) and not self._has_report(node)

    def miss(self, run: Run, job: Job) -> Skip | None:
        """Return why a run that could now be assigned is missed instead."""
        node = self._usable_host(run, job)
        if not node:
            return None
        if back_at := self._off_until(node, run.nominal_time):
            return Skip(Reason.HOST_OFF, _off_detail(node, back_at), RunState.MISSED)
        is_for_boot = run.trigger is Trigger.EVERY_NODE
        if is_for_boot and any(it.nominal_time > run.nominal_time for it in self._unstarted(job)):
            return Skip(Reason.NODE_DOWN, "a newer run was queued meanwhile", RunState.MISSED)
        return None

    def _usable_host(self, run: Run, job: Job) -> str:
        node = catch_up_host(job.spec)
        return node if node and _is_unstarted(run) and not self._placer.obstacle_for(job) else ""

    def _has_report(self, node: str) -> bool:
        # The last report of a quiet node may be from before its reboot.
        return node not in self._facts.quiet and bool(self._facts.off_periods.get(node))

    def _off_until(self, node: str, tick: datetime) -> datetime | None:
        return off_until(self._facts.off_periods[node], tick)

    def _unstarted(self, job: Job) -> Iterator[Run]:
        return filter(_is_unstarted, self._state.runs_of_job(job.id))

    def _superseded(self, due: Iterable[Job]) -> Iterator[Conclusion]:
        """End the runs that still wait for their node when their job is due again."""
        for job in due:
            if not self._state.count_runs(job.id) or not catch_up_host(job.spec):
                continue
            for run in self._unstarted(job):
                if run.is_held or run.due_at > self._facts.now:
                    continue
                reason, detail = self._placer.obstacle_of(run) or (run.reason, run.detail)
                if reason in WITHOUT_NODE:
                    yield Conclusion(
                        run_id=run.id,
                        attempt=run.attempt,
                        state=RunState.MISSED,
                        reason=reason,
                        detail=detail,
                    )

    def _catch_ups(self, until: datetime) -> Iterator[CatchUp]:
        state = self._state
        if not MISSED_TIMES.of(state):
            return
        is_away = cache(self._is_away)
        for job_id, missed in MISSED_TIMES.of(state).items():
            owner = state.delegations.of_job(job_id).get(missed.node)
            # A node that has joined again may be about to report these times.
            if is_away(missed.node) or (owner and owner.left_at):
                continue
            job = state.jobs.get(job_id)
            decision = None
            if job and missed.node in state.nodes and catch_up_host(job.spec) == missed.node:
                if _is_due(job, until) or self._will_start(job) or self._placer.obstacle_for(job):
                    continue
                try:
                    decision = self._decision(job, missed)
                except ScheduleError:  # `decide_due` reports it
                    continue
            version = job.version if job else 0
            yield CatchUp(job_id=job_id, job_version=version, missed=missed, decision=decision)

    def _is_away(self, name: str) -> bool:
        it = self._state.nodes.get(name)
        if it is None:
            return False
        return not it.up or it.draining or name in self._facts.pressed or not self._has_report(name)

    def _will_start(self, job: Job) -> bool:
        """Whether the job has a pending run that may stand for its missed times."""
        runs = self._state.runs_of_job(job.id)
        return any(
            it.state is RunState.PENDING and (is_scheduled(it) or it.rerun_of) for it in runs
        )

    def _decision(self, job: Job, missed: MissedTimes) -> Decision | None:
        """Return the catch-up run, or else a record that says why there is none."""
        timetable = Timetable(job, self._state.calendars)
        now = self._facts.now
        tick = self._time_to_run(timetable, missed)
        decision = Decision(
            run_id=run_id(job.id, tick, f"catch-up {now.isoformat()}"),
            nominal_time=tick,
            business_date=date_for_command(job.spec, tick),
            due_at=now,
            trigger=Trigger.CATCH_UP,
            state=RunState.PENDING,
            environment=timetable.parameter_values(tick),
        )
        back_at = self._off_until(missed.node, tick)
        if back_at is None:
            return decision
        if missed.has_off_record:
            return None
        detail = _off_detail(missed.node, back_at)
        return msgspec.structs.replace(
            decision, state=RunState.SKIPPED, reason=Reason.HOST_OFF, detail=detail
        )

    def _time_to_run(self, timetable: Timetable, missed: MissedTimes) -> datetime:
        """Return the last missed time. If the host was off then, prefer the first when it was up."""
        if not self._off_until(missed.node, missed.last):
            return missed.last
        tick: datetime | None = missed.first
        while tick is not None and tick < missed.last:
            back_at = self._off_until(missed.node, tick)
            if back_at is None and timetable.allows(tick):
                return tick
            tick = timetable.first_after(back_at or tick)
        return missed.last


def _is_due(job: Job, until: datetime) -> bool:
    return job.next_due is not None and job.next_due <= until


def _is_unstarted(run: Run) -> bool:
    return run.is_withdrawable and not run.attempts and is_scheduled(run)


def _off_detail(node: str, back_at: datetime) -> str:
    return f"{node} booted at {when(back_at)}, and has no record of being up at the scheduled time"
