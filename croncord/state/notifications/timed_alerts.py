# Replicated state: CONTRIBUTING.md says how to change it.
"""Time-based alerts, which the leader raises: late jobs, slow or unusual runs, and deadlines."""

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta

import msgspec

from croncord.domain.model import Instant, Job
from croncord.domain.notifications.alert_rules import with_alert
from croncord.domain.notifications.lateness import after_clock_return
from croncord.domain.notifications.model import AlertState, Notification, Unmet
from croncord.domain.notifications.routing import (
    is_overdue,
    kinds_of,
    needs_deadline_alert,
    with_long_run,
    with_too_long_alert,
)
from croncord.domain.runs.lifecycle import RunState
from croncord.domain.runs.placement import overlap_scope
from croncord.domain.runs.record import Run
from croncord.state.command import LeaderCommand, Part
from croncord.state.delegations.alerts import release
from croncord.state.notifications.alerts import (
    DETAIL_CHARACTERS,
    run_notification,
    store_alert_state,
)
from croncord.state.notifications.delay_alert import end_delay_alert
from croncord.state.notifications.deliveries import ERROR_CHARACTERS
from croncord.state.notifications.open_alerts import takes_too_long
from croncord.state.notifications.outbox import notify_job
from croncord.state.state import ClusterState, Outcome

_NEW_DEADLINE_AFTER = timedelta(hours=12)
"""Each day's missed deadline needs attention, but not each minute's."""
_UNUSUAL_STATES = frozenset({RunState.RUNNING, RunState.SUCCEEDED})


class Deadline(Part, frozen=True, kw_only=True):
    """The deadline of an active run."""

    run_id: str
    at: Instant
    detail: str = ""
    """For an early warning: why the deadline will probably be missed."""


class MissedDeadline(Part, frozen=True, kw_only=True):
    """A deadline that passed without a success. It also settles the job's earlier deadlines."""

    job_id: str
    due: Instant
    at: Instant
    run_id: str = ""
    """The run of the job, or an upstream run, that is the cause. Empty: no alert is needed."""
    detail: str = ""
    more: int = 0
    """How many earlier deadlines the alert covers."""


class UnusualRun(Part, frozen=True, kw_only=True):
    """A run that deviates from its job's usual behavior, with a description."""

    run_id: str
    text: str


class RaiseAlarms(LeaderCommand[tuple[str, ...]], frozen=True, kw_only=True, tag="RaiseAlarms"):
    """Raise and end time-based alerts. Entries whose condition no longer holds are ignored."""

    late: tuple[str, ...] = ()
    """IDs of jobs that have not succeeded within their expected interval."""
    too_long: tuple[str, ...] = ()
    """IDs of runs that exceed their job's duration threshold."""
    deadlines: tuple[Deadline, ...] = ()
    """Deadlines that active runs will probably miss."""
    unusual: tuple[UnusualRun, ...] = ()
    missed_deadlines: tuple[MissedDeadline, ...] = ()
    """Deadlines that have passed without a success, whether or not a run is still active."""
    ends_delay_alert: bool = False
    reported: tuple[tuple[str, Instant | None], ...] = ()
    """The jobs whose late reports have arrived, each with the last deadline that it missed."""

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Apply what the leader's timer has found; the value is the alerted job and run IDs."""
        if self.ends_delay_alert:
            end_delay_alert(state, self.at)
        for job_id, late_report_deadline in self.reported:
            release(state, job_id, late_report_deadline, self.at)
        alerted = self._raise_overdue(state)
        unusual = self._mark_unusual_runs(state)
        alerted += [run.id for run in unusual]
        # A finished run that was marked needs a new record in the run history.
        return Outcome(tuple(alerted), rows=tuple(run for run in unusual if not run.is_open))

    def _raise_overdue(self, state: ClusterState) -> list[str]:
        """Raise the alerts for jobs and runs that are still overdue, and return their IDs."""
        alerted = []
        for job_id in self.late:
            if self._mark_late(state, job_id):
                alerted.append(job_id)
        for run_id in self.too_long:
            if self._mark_too_long(state, run_id):
                alerted.append(run_id)
        for deadline in self.deadlines:
            if self._mark_deadline(state, deadline):
                alerted.append(deadline.run_id)
        for missed in self.missed_deadlines:
            if settle_deadline(state, missed, self.at):
                alerted.append(missed.job_id)
        return alerted

    def _mark_late(self, state: ClusterState, job_id: str) -> bool:
        job = state.jobs.get(job_id)
        alert_state = state.watches.get(job_id)
        if job is None or alert_state is None or not is_overdue(job, alert_state, self.at):
            return False
        if resumed := after_clock_return(alert_state, self.at):
            store_alert_state(state, job_id, alert_state, resumed)
            return False
        notify_overdue(state, job, self.at, None)
        store_alert_state(
            state, job_id, alert_state, msgspec.structs.replace(alert_state, is_late=True)
        )
        return True

    def _mark_too_long(self, state: ClusterState, run_id: str) -> bool:
        run = state.open_runs.get(run_id)
        if run is None or (job := state.jobs.get(run.job_id)) is None:
            return False
        alert_state = state.watches.get(job.id, AlertState())
        if not takes_too_long(state, job, run, self.at):
            return False
        notify_overdue(state, job, self.at, run)
        store_alert_state(state, job.id, alert_state, with_long_run(job, run, alert_state))
        return True

    def _mark_deadline(self, state: ClusterState, deadline: Deadline) -> bool:
        run = state.open_runs.get(deadline.run_id)
        if run is None or (job := state.jobs.get(run.job_id)) is None:
            return False
        alert_state = state.watches.get(job.id, AlertState())
        if not needs_deadline_alert(run.id, deadline.at, alert_state, self.at):
            return False
        notify_overdue(state, job, self.at, run, deadline)
        has_passed = self.at >= deadline.at
        marked = msgspec.structs.replace(
            alert_state, deadlines=alert_state.deadlines | {run.id: has_passed}
        )
        store_alert_state(state, job.id, alert_state, with_too_long_alert(job, run, marked))
        return True

    def _mark_unusual_runs(self, state: ClusterState) -> list[Run]:
        marked = (_mark_unusual(state, found, self) for found in self.unusual)
        return [run for run in marked if run is not None]

    def affected_run_ids(self) -> Iterable[str]:
        return (found.run_id for found in self.unusual)


def _mark_unusual(state: ClusterState, found: UnusualRun, command: RaiseAlarms) -> Run | None:
    """Record an anomaly on a run and notify the subscribers of `too_long`, once per run."""
    run = state.run(found.run_id)
    job = state.jobs.get(run.job_id) if run is not None else None
    if run is None or job is None or run.unusual or run.state not in _UNUSUAL_STATES:
        return None
    marked = msgspec.structs.replace(run, unusual=found.text[:ERROR_CHARACTERS])
    if marked.is_open:
        state.put_run(marked)
    else:
        state.close_run(marked)
    if "too_long" in kinds_of(job, state.notify_rule):
        notification = run_notification(marked, job, command.at, kind="unusual")
        notify_job(
            state, job, msgspec.structs.replace(notification, detail=marked.unusual), command.at
        )
    return marked


def notify_overdue(
    state: ClusterState, job: Job, at: datetime, run: Run | None, deadline: Deadline | None = None
) -> None:
    """Queue an alert for a slow run or its deadline or, without `run`, for a late job."""
    notification = overdue_notification(state, job, at, run, deadline)
    if notification.kind in kinds_of(job, state.notify_rule):
        notify_job(state, job, notification, at)


def overdue_notification(
    state: ClusterState, job: Job, at: datetime, run: Run | None, deadline: Deadline | None = None
) -> Notification:
    if run is None:
        since = state.watches.get(job.id, AlertState()).since
        return Notification(
            kind="late", at=at, job_id=job.id, job=job.name, failures=job.failures, since=since
        )
    notification = run_notification(run, job, at, kind="too_long")
    if deadline is None:
        return notification
    detail = deadline.detail[:DETAIL_CHARACTERS]
    return msgspec.structs.replace(notification, must_end_by=deadline.at, detail=detail)


def settle_deadline(state: ClusterState, missed: MissedDeadline, at: datetime) -> bool:
    """Record that a deadline has passed, and return whether that raised an alert.

    Nothing changes if its cause is gone by now; the leader then checks again.
    """
    job = state.jobs.get(missed.job_id)
    if job is None or not job.spec.must_end_by:
        return False
    before = state.watches.get(job.id, AlertState())
    settled = [it for it in before.unmet if it.due <= missed.due]
    if _is_cause_gone(state, missed, settled):
        return False
    still_unmet = before.unmet[len(settled) :]  # they are sorted by due time
    alert_state = msgspec.structs.replace(before, unmet=still_unmet)
    is_new = _is_new_deadline(before, missed.at, at)
    if is_new:
        alert_state = msgspec.structs.replace(alert_state, last_deadline=missed.at)
    is_alert = is_new and bool(missed.run_id)
    if is_alert:
        alert_state = _with_deadline_alerts(state, job, alert_state, missed, settled)
        if "too_long" in kinds_of(job, state.notify_rule):
            notify_job(state, job, _deadline_notification(state, job, missed, at), at)
    store_alert_state(state, job.id, before, alert_state)
    return is_alert


def _is_cause_gone(state: ClusterState, missed: MissedDeadline, settled: Sequence[Unmet]) -> bool:
    """Whether the run is neither active nor unmet, as when it succeeded after the leader's check."""
    if not missed.run_id or missed.run_id in state.open_runs:
        return False
    return all(it.run_id != missed.run_id for it in settled)


def _is_new_deadline(alert_state: AlertState, deadline: datetime, now: datetime) -> bool:
    """Whether it is later than the last one. Runs with the same deadline share one alert."""
    last = alert_state.last_deadline
    if last is None or last > now:  # in the future: the clock was set back
        return True
    return deadline > last


def _with_deadline_alerts(
    state: ClusterState,
    job: Job,
    alert_state: AlertState,
    missed: MissedDeadline,
    settled: Sequence[Unmet],
) -> AlertState:
    """Open a `too_long` alert for each node that lacks its success, or else for the whole job."""
    late = (run for run in state.runs_of_job(job.id) if run.nominal_time == missed.due)
    scopes = {overlap_scope(job.spec.target, run.target) for run in late}
    scopes |= {it.scope for it in settled if it.due == missed.due}
    # A skipped run never finishes. The run that blocked it clears the alert when it succeeds.
    was_skipped = any(it.run_id == missed.run_id and it.state == "skipped" for it in settled)
    due = None if was_skipped else missed.due
    wanted = kinds_of(job, state.notify_rule)
    alert_state = with_missed_deadline(alert_state, missed.at)
    for scope in sorted(scopes or {""}):
        alert_state = with_alert(alert_state, scope, "too_long", due=due, wanted=wanted)
    return alert_state


def with_missed_deadline(alert_state: AlertState, deadline: datetime) -> AlertState:
    known = alert_state.missed_deadline
    if known is not None and abs(deadline - known) < _NEW_DEADLINE_AFTER:
        return alert_state
    return msgspec.structs.replace(alert_state, missed_deadline=deadline)


def _deadline_notification(
    state: ClusterState, job: Job, missed: MissedDeadline, at: datetime
) -> Notification:
    run = state.run(missed.run_id)
    if run is not None and run.job_id == job.id:
        notification = run_notification(run, job, at, kind="too_long")
    else:
        notification = Notification(
            kind="too_long", at=at, job_id=job.id, job=job.name, failures=job.failures
        )
    return msgspec.structs.replace(
        notification,
        nominal_time=missed.due,
        must_end_by=missed.at,
        detail=missed.detail[:DETAIL_CHARACTERS],
        more=missed.more,
    )
