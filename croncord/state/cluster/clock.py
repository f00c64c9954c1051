# Replicated state: CONTRIBUTING.md says how to change it.
"""Repairs the state after the clock was set back past already scheduled times.

Every timestamp in the state matched the leader's clock when it was committed. One that is further
in the future than the allowed clock skew came from a wrong clock.
"""

from datetime import datetime
from typing import Final

import msgspec

from croncord.domain.delegation import REPORT_WITHIN
from croncord.domain.model import AHEAD, Instant, Job, ScheduleState, SetBack, script_sha256
from croncord.domain.notifications.lateness import rewound, timer_of, timer_start
from croncord.domain.notifications.model import Notification
from croncord.domain.runs.lifecycle import Reason, RunState, Trigger
from croncord.domain.runs.record import Run, run_id
from croncord.state.adoptions.table import put_rescheduled
from croncord.state.business_days import calendar_revision
from croncord.state.cluster.zone_rules import REPLACED_RULES, end_replaced_rules
from croncord.state.command import LeaderCommand, Part
from croncord.state.delegations.expecting import RECLAIMED, set_aside
from croncord.state.notifications.alerts import store_alert_state
from croncord.state.notifications.outbox import notify_cluster
from croncord.state.runs.backlog import drop_backlog_after
from croncord.state.runs.endings import end_run, skip_pending
from croncord.state.state import ClusterState, Outcome

TICKS: Final = frozenset({Trigger.SCHEDULE, Trigger.CATCH_UP, Trigger.EVERY_NODE})


def is_ahead(job: Job, at: datetime) -> bool:
    """Check whether a job's next scheduled time was computed before the clock was set back."""
    return (
        max(job.anchor, job.decided_until or job.anchor, job.last_ended_at or job.anchor)
        > at + AHEAD
    )


def has_future_timers(state: ClusterState, at: datetime) -> bool:
    """Check whether a run, an alert timer or a time zone update counts from a time in the future."""
    since = [timer_start(it) for it in state.watches.values()]
    since += (timer_of(it).paused_at for it in state.watches.values())
    since += (it.until for it in REPLACED_RULES.of(state).values())
    return any(_counted_from(run) > at + AHEAD for run in state.open_runs.values()) or any(
        instant is not None and instant > at + AHEAD for instant in since
    )


def _counted_from(run: Run) -> datetime:
    """Return when the run was claimed, or else when it began to wait."""
    if run.claimed_at is not None:
        return run.claimed_at
    if run.attempts and (retry_since := run.attempts[-1].finished_at):
        return retry_since
    if run.is_later:
        return run.decided_at
    ready = (run.turn.given_at if run.turn else None, run.wait.ended_at if run.wait else None)
    return max((run.decided_at, *filter(None, ready)))


class NextTick(Part, frozen=True, kw_only=True):
    """A job's recomputed next scheduled time."""

    job_id: str
    job_version: int
    next_due: Instant | None
    done: tuple[Instant, ...] = ()
    """Future scheduled times that already ran shortly before the clock was set back."""
    calendar_revision: int = 0
    """Of the business calendars from which `next_due` was computed."""


class RescheduleJobs(
    LeaderCommand[tuple[str, ...]], frozen=True, kw_only=True, tag="RescheduleJobs"
):
    """Revert scheduling decisions for future times after the clock was set back."""

    noticed_at: Instant
    """Identical in all commands for one clock correction."""
    jobs: tuple[NextTick, ...] = ()

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Apply the next scheduled times computed by the leader; the value is the job IDs."""
        at = self.at
        rows = list[Run]()
        jobs = list[str]()
        for tick in self.jobs:
            job = state.jobs.get(tick.job_id)
            if job is None or calendar_revision(state, job.spec) != tick.calendar_revision:
                continue
            if job.version == tick.job_version and is_ahead(job, at):
                rows += _reschedule(state, job, tick, self)
                jobs.append(job.id)
        for run in [*state.open_runs.values()]:
            if _counted_from(run) > at + AHEAD:
                state.put_run(_restart_timers(run, at))
        _rewind_alert_timers(state, at)
        drop_backlog_after(state, at)
        end_replaced_rules(state, at)
        if jobs:
            _notify_clock_set_back(state, self)
        return Outcome(tuple(jobs), rows=tuple(rows))


def _rewind_alert_timers(state: ClusterState, at: datetime) -> None:
    """Let the alert timers that count from a future time count from `at`."""
    for job_id, alert_state in [*state.watches.items()]:
        changed = msgspec.structs.replace(
            rewound(alert_state, at),
            recorded_until=alert_state.recorded_until and min(alert_state.recorded_until, at),
        )
        start = timer_start(alert_state)
        if start and start > at:
            # The timer continues from `true_start` if the clock returns. After two steps back in
            # a row, as from 12:00 to 11:00 to 10:00, that is still its start before the first.
            before, after = alert_state.set_back or (start, start)
            true_start = before if after == start else start
            changed = msgspec.structs.replace(changed, set_back=(true_start, at))
        store_alert_state(state, job_id, alert_state, changed)


def _restart_timers(run: Run, at: datetime) -> Run:
    """Return the run with its timers restarted at `at`, keeping the length of any delay."""
    if run.claimed_at is not None:
        return msgspec.structs.replace(run, claimed_at=at)
    if run.is_later:  # it keeps the start time that the user requested
        return msgspec.structs.replace(run, decided_at=at)
    attempts = run.attempts
    if attempts:
        attempts = (*attempts[:-1], msgspec.structs.replace(attempts[-1], finished_at=at))
    due_at = max(at, run.due_at - (_counted_from(run) - at))
    decided_at = min(at, run.decided_at)
    if run.wait is not None and run.is_waiting:
        wait = msgspec.structs.replace(run.wait, since=None, until=None)
        run = msgspec.structs.replace(run, wait=wait)
    elif run.wait is not None and run.wait.ended_at is not None:
        wait = msgspec.structs.replace(run.wait, ended_at=min(at, run.wait.ended_at))
        run = msgspec.structs.replace(run, wait=wait)
    if run.report_by is not None:
        run = msgspec.structs.replace(run, report_by=due_at + REPORT_WITHIN)
    if run.turn is not None:
        run = msgspec.structs.replace(run, turn=msgspec.structs.replace(run.turn, given_at=at))
    return msgspec.structs.replace(run, due_at=due_at, decided_at=decided_at, attempts=attempts)


def _reschedule(
    state: ClusterState, job: Job, tick: NextTick, command: RescheduleJobs
) -> list[Run]:
    """Let the job's times after now recur, and end the unstarted runs that it has for them."""
    at = command.at
    until = job.decided_until or at
    has_missed = any(
        it.state is RunState.MISSED and it.nominal_time > at for it in state.recent.get(job.id, ())
    )
    if job.set_back is not None:  # the times of an earlier step back may still have to recur
        until = max(until, job.set_back.until)
        has_missed |= job.set_back.has_missed and job.set_back.until > at
    job = msgspec.structs.replace(
        job,
        anchor=min(job.anchor, at),
        next_due=tick.next_due,
        decided_until=at,
        schedule_state=ScheduleState(
            moved=job.moved and msgspec.structs.replace(job.moved, overdue=()),
            last_ended_at=job.last_ended_at and min(job.last_ended_at, at),
        ),
        set_back=SetBack(at=at, until=until, done=tick.done, has_missed=has_missed),
    )
    put_rescheduled(state, job)
    # A reclaimed delegation would cover the recurring times, which would then be recorded as lost.
    RECLAIMED.of(state).pop(job.id, None)
    future_runs = [
        run
        for run in state.runs_of_job(job.id)
        if run.trigger in TICKS and run.nominal_time > at and not run.attempts
    ]
    rows = skip_pending(state, future_runs, Reason.CLOCK_SET_BACK, command)
    rows += set_aside(state, state.in_order(it for it in future_runs if it.is_unreported), command)
    state.drop_recent_after(job.id, at)
    return [*rows, *end_run(state, _set_back_record(job, command), command)]


def _set_back_record(job: Job, command: RescheduleJobs) -> Run:
    """Return the run record that shows the clock change in the job's history."""
    assert job.set_back is not None, "it was set back just now"
    until = f"{job.set_back.until:%Y-%m-%d %H:%M:%S} UTC"
    return Run(
        id=run_id(job.id, command.at, "set-back"),
        job_id=job.id,
        job=job.name,
        job_version=job.version,
        script_sha256=script_sha256(job.spec.script),
        nominal_time=command.at,
        due_at=command.at,
        trigger=Trigger.SCHEDULE,
        state=RunState.SKIPPED,
        reason=Reason.CLOCK_SET_BACK,
        decided_at=command.at,
        decided_by=command.by,
        decided_term=command.term,
        finished_at=command.at,
        ended_by=command.by,
        ended_term=command.term,
        detail=f"before the clock was set back, runs had already been scheduled up to {until}",
    )


def _notify_clock_set_back(state: ClusterState, command: RescheduleJobs) -> None:
    """Notify the default channels, once per clock correction."""
    notification = Notification(kind="clock", at=command.at, node=command.by.partition(":")[2])
    notify_cluster(state, notification, "clock", command.noticed_at)
