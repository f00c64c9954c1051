"""The next step of an adoption or a release, given the host's result. Pure; see DESIGN.md."""

from collections import deque
from collections.abc import Iterator
from datetime import datetime, timedelta
from itertools import islice, takewhile
from typing import Final

from msgspec.structs import replace

from croncord.domain.jobs.timetable import Timetable
from croncord.domain.model import Job, join_names
from croncord.domain.runs.business_date import date_for_command
from croncord.domain.runs.gates import GATES, Source, gates_of, source_of
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.placement import matches
from croncord.domain.runs.record import run_id, tick_run_id
from croncord.features.discovery.host_process import SCHEDULED
from croncord.features.discovery.messages import Lapse, Order, Result
from croncord.scheduler.due_ticks import TICKS_PER_JOB
from croncord.scheduler.ticks import skip_cause
from croncord.state.adoptions.commands import AdoptionChange
from croncord.state.adoptions.table import Adoption
from croncord.state.failures.acknowledgments import AcknowledgeFailure
from croncord.state.runs.missed_times import MISSED_TIMES
from croncord.state.runs.scheduling import Decision
from croncord.state.state import ClusterState

_MILLISECOND: Final = timedelta(milliseconds=1)
_PAST_MAX: Final = timedelta(days=3660)
_FUTURE_MAX: Final = timedelta(hours=1)
"""Limits for a handover time, which comes from the host's clock."""
_SCANNED_MAX: Final = 5000
_INTERRUPTED: Final = "the job's handover between cron or systemd and CronCord was interrupted"
_RESTORED: Final = "this run was due before the restore; the old cluster may have run it"
_MAY_HAVE_RUN: Final = "the backup is from the middle of a handover; the host may have run this"


def order_for(state: ClusterState, adoption: Adoption) -> Order:
    """Return what the node has to do for an adoption that is moving."""
    job_id = adoption.job_id
    entry = replace(adoption.entry, baseline=None)
    if adoption.phase == "adopting":
        after = adoption.handed_over_at
        return Order(
            action="cancel" if adoption.is_canceled else "adopt",
            job_id=job_id,
            entry=entry,
            after=after,
        )
    # The scheduler decides times slightly in advance, and those stay with the job.
    after = job.decided_until if (job := state.jobs.get(adoption.key)) else None
    if adoption.phase == "releasing":
        return Order(action="prepare_release", job_id=job_id, entry=entry)
    return Order(action="release", job_id=job_id, entry=entry, after=after)


def awaited_recall(state: ClusterState, adoption: Adoption) -> Result | None:
    """Hold back the order while a node may start the job by itself, or has runs to report."""
    nodes = sorted(state.delegations.of_job(adoption.key))
    if not nodes or (adoption.phase == "adopting" and not adoption.is_stopped):
        return None
    reason = f"{join_names(nodes)} must first stop starting the job, and report its runs"
    if nodes != [adoption.node]:
        reason += "; if a node will not return, use `croncord job reclaim`"
    return Result(outcome="wait", reason=reason)


class Steps:
    """The changes for one adoption at one moment. Each can raise ScheduleError."""

    def __init__(self, state: ClusterState, adoption: Adoption, now: datetime) -> None:
        self._state = state
        self._adoption = adoption
        self._now = now
        self._job = state.jobs.get(adoption.key)

    def after(self, result: Result) -> AdoptionChange:
        adoption = self._adoption
        at = result.at and self._limited(result.at)
        if result.outcome == "wait":
            return self._change(replace(adoption, problem=result.reason))
        if result.outcome == "refused":
            return self.abandon(result.reason or "the node refused")
        if adoption.phase == "adopting":
            return self._activate(at or self._now)
        if adoption.phase == "releasing":
            return self._change(replace(adoption, phase="returning", is_stopped=True, problem=""))
        if result.outcome == "ready":  # it was not restored after all, so the job must run again
            return self._run_again(replace(adoption, phase="releasing", problem=result.reason))
        return self._hand_back(at, result.lapses)

    def abandon(self, reason: str, *, is_unconfirmed: bool = False) -> AdoptionChange:
        """Leave the entry with the owner that it had before the request."""
        adoption = self._adoption
        ended = replace(
            adoption, problem=reason, alert=adoption.alert if adoption.has_conflict else ""
        )
        if adoption.phase != "adopting":
            return self._run_again(replace(ended, phase="adopted"))
        if adoption.is_repeated:
            ended = replace(ended, phase="releasing" if adoption.is_canceled else "adopted")
        else:
            ended = replace(
                ended, phase="failed", is_unconfirmed=is_unconfirmed, has_conflict=False, alert=""
            )
        if adoption.is_canceled:
            ended = replace(ended, problem="", is_canceled=ended.is_unconfirmed)
        return self._change(replace(ended, is_stopped=False), next_due=self._next_due())

    def follow_local_release(self) -> AdoptionChange:
        """Stop the job. The host's reply to the order that follows has the handover time."""
        old = self._adoption
        asked = replace(old, requested_at=self._now, requested_by=f"node:{old.node}")
        if self._state.delegations.of_job(old.key):  # `_gap` would repeat its unreported times
            return self._change(replace(asked, phase="releasing"))
        return self._change(replace(asked, phase="returning", is_stopped=True))

    def false_misses(self) -> list[AcknowledgeFailure]:
        """Acknowledge the times that the host ran between a local release and the node's return.

        While the node is stopped, the job's times are lost, or missed if it is not autonomous. At
        the node's return, the job catches up on its last time, unless the host has run the entry
        since.
        """
        adoption = self._adoption
        at = self._adoption.handed_over_at
        if adoption.is_owned or at is None or adoption.requested_by != f"node:{adoption.node}":
            return []
        return [
            AcknowledgeFailure(
                at=self._now, by=adoption.requested_by, job_id=it.job_id, run_id=it.run.id
            )
            for it in self._state.failures.of_job(adoption.key)
            if it.run.state is RunState.MISSED and min(it.since, it.last_due or at) > at
        ]

    def is_retargeted(self) -> bool:
        """Whether the job would still run without the node of its entry."""
        own = self._adoption.node
        if self._job is None or self._job.spec.target.nodes == (own,):
            return False
        others = (it for it in self._state.nodes.values() if it.name != own)
        return any(matches(self._job.spec.target, it) for it in others)

    def end_draining(self) -> AdoptionChange | None:
        """Pause the job of a released entry, unless one of its own runs has yet to start."""
        if self._has_pending_runs(self._adoption.handed_over_at):
            return None
        ended = replace(self._adoption, phase="released", is_stopped=False)
        return AdoptionChange(adoption=ended, paused=True, next_due=self._next_due())

    def _limited(self, at: datetime) -> datetime:
        return min(max(at, self._now - _PAST_MAX), self._now + _FUTURE_MAX)

    def _activate(self, at: datetime) -> AdoptionChange:
        old = self._adoption
        phase = "releasing" if old.is_canceled else "adopted"
        new = replace(_settled(old, at), phase=phase, is_stopped=False, is_canceled=False)
        if self._job is None or not old.is_stopped:
            return self._change(new)
        # Intervals of a timer count from its last run.
        anchor = at if old.entry.kind == "timer" else self._job.anchor
        self._job = replace(self._job, anchor=anchor, spec=replace(self._job.spec, paused=False))
        return AdoptionChange(
            adoption=new,
            paused=False,
            decisions=self._gap(at, max(at, self._decided_until())),
            next_due=self._next_due(at),
            anchor=anchor,
        )

    def _run_again(self, adoption: Adoption) -> AdoptionChange:
        """Continue the schedule of a job that was stopped for a release."""
        return AdoptionChange(
            adoption=replace(adoption, is_stopped=False),
            decisions=self._since_stop(self._decided_until()),
            next_due=self._next_due(),
        )

    def _hand_back(self, at: datetime | None, lapses: tuple[Lapse, ...]) -> AdoptionChange:
        """Finish a release. Without `at`, the host's scheduler has been running the entry."""
        settled = _settled(self._adoption, at)
        decisions = (*self._since_stop(at), *self._lapsed(at, lapses)) if at else ()
        if any(it.state is RunState.PENDING for it in decisions) or self._has_pending_runs(at):
            return AdoptionChange(adoption=replace(settled, phase="draining"), decisions=decisions)
        return AdoptionChange(
            adoption=replace(settled, phase="released", is_stopped=False),
            paused=True,
            decisions=decisions,
            next_due=self._next_due(at),
        )

    def _change(self, adoption: Adoption, next_due: datetime | None = None) -> AdoptionChange:
        return AdoptionChange(adoption=adoption, next_due=next_due)

    def _has_pending_runs(self, until: datetime | None) -> bool:
        """Whether a pause would hold a run that the node has yet to start, or to skip."""
        if self._job is None or self._job.spec.paused or until is None:
            return False
        node = self._state.nodes.get(self._adoption.node)
        if self._job.id in MISSED_TIMES.of(self._state) and node and not node.draining:
            return True  # the scheduler is about to catch up
        missed = MISSED_TIMES.of(self._state).get(self._job.id)
        node = self._state.nodes.get(missed.node) if missed and missed.first <= until else None
        if node is not None and not node.draining:  # its next report creates the catch-up run
            return True
        for run in self._state.runs_of_job(self._job.id):
            is_pending = run.state is RunState.PENDING
            if run.nominal_time <= until:
                if is_pending and gates_of(run).job_pause == "stops":
                    return True
            elif source_of(run) in SCHEDULED and (is_pending or run.node == self._adoption.node):
                return True
        return False

    def _decided_until(self) -> datetime:
        return max(self._now, (self._job and self._job.decided_until) or self._now)

    def _next_due(self, after: datetime | None = None) -> datetime | None:
        if self._job is None or not self._adoption.is_stopped:
            return None
        timetable = Timetable(self._job, self._state.calendars)
        return timetable.first_after(max(self._decided_until(), after or self._now))

    def _since_stop(self, until: datetime) -> tuple[Decision, ...]:
        due = self._adoption.stopped_due if self._adoption.is_stopped else None
        return self._gap(due - _MILLISECOND, until) if due else ()

    def _lapsed(self, after: datetime, lapses: tuple[Lapse, ...]) -> Iterator[Decision]:
        """Record the times that a released timer lost. systemd has caught up with the last."""
        for since, until in lapses:
            start = max(after, self._limited(since))
            after = max(start, self._limited(until))
            yield from self._gap(start, after)[:-1]

    def _gap(self, after: datetime, until: datetime) -> tuple[Decision, ...]:
        """Run the last of the times that the scheduler did not see, and record the others.

        At most 100 times get a record.
        """
        if self._job is None:
            return ()
        timetable = Timetable(self._job, self._state.calendars)
        ticks, is_cut = _last_ticks(timetable, after, until)
        detail = _INTERRUPTED
        if is_cut:
            detail += f"; earlier runs since {after:%Y-%m-%d %H:%M:%S} UTC were missed too"
        return tuple(
            self._decision(timetable, it, "" if it == ticks[-1] else detail)
            for it in ticks
            if not self._has_started(tick_run_id(self._job, it))
        )

    def _has_started(self, known_id: str) -> bool:
        run = self._state.run(known_id)
        return run is not None and run.claimed_at is not None

    def _decision(self, timetable: Timetable, tick: datetime, missed: str) -> Decision:
        job: Job = timetable.job
        decision = Decision(
            # The same time may already have a record, as a run that the pause skipped.
            run_id=run_id(job.id, tick, f"handover {self._adoption.request}"),
            nominal_time=tick,
            business_date=date_for_command(job.spec, tick),
            due_at=max(tick, self._now),
            trigger=Trigger.CATCH_UP,
            state=RunState.PENDING,
            environment=timetable.parameter_values(tick),
        )
        not_run = replace(decision, due_at=tick, trigger=Trigger.SCHEDULE)
        if (restored_at := self._adoption.restored_at) and tick <= restored_at:
            return replace(
                not_run, state=RunState.SKIPPED, reason=Reason.RESTORED, detail=_RESTORED
            )
        if cause := skip_cause(self._state, job, GATES[Source.SCHEDULE], tick):
            return replace(not_run, state=RunState.SKIPPED, reason=cause[0], detail=cause[1])
        if restored_at and self._adoption.requested_at <= restored_at:
            missed = _MAY_HAVE_RUN
        if missed or job.spec.target.every_node:
            return replace(
                not_run, state=RunState.MISSED, reason=Reason.LATE, detail=missed or _INTERRUPTED
            )
        return decision


def as_released(adoption: Adoption) -> Adoption:
    """End an adoption that leaves nothing to restore on the host."""
    return replace(_settled(adoption, None), phase="released")


def without_alert(adoption: Adoption) -> Adoption:
    return replace(adoption, has_conflict=False, is_changed=False, problem="", alert="")


def _settled(adoption: Adoption, at: datetime | None) -> Adoption:
    return replace(
        without_alert(adoption), handed_over_at=at, is_repeated=False, is_unconfirmed=False
    )


def _last_ticks(
    timetable: Timetable, after: datetime, until: datetime
) -> tuple[list[datetime], bool]:
    """Return the newest scheduled times of the interval, and whether it has more."""

    def since(start: datetime) -> Iterator[datetime]:
        return islice(takewhile(lambda it: it <= until, timetable.after(start)), _SCANNED_MAX)

    start = after
    ticks = list(since(after))
    while len(ticks) == _SCANNED_MAX:
        start = max(ticks[-TICKS_PER_JOB - 1], until - (ticks[-1] - ticks[0]) / 2)
        ticks = list(since(start))
    return list(deque(ticks, TICKS_PER_JOB)), start > after or len(ticks) > TICKS_PER_JOB
