# Replicated state: CONTRIBUTING.md says how to change it.
"""Holds the notifications of an autonomous job while its late reports arrive.

Late runs change failures and alerts like any others. Only their messages wait, so that each kind is
sent once, with a count and the distinct results. The leader ends the wait, because a node can vanish
in the middle.
"""

from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from croncord.domain.model import Instant, Job, Value
from croncord.domain.notifications.late_results import (
    KINDS_WITH_LOGS,
    HeldResult,
    with_other_results,
    with_result,
)
from croncord.domain.notifications.model import AlertState, Notification
from croncord.domain.notifications.routing import kinds_of
from croncord.domain.runs.record import Run
from croncord.state.notifications.open_alerts import has_open_alert
from croncord.state.notifications.outbox import notify_job
from croncord.state.state import ClusterState, FeatureTable

QUIET: Final = timedelta(seconds=10)
HOLD_MAX: Final = timedelta(minutes=15)
"""A job's notifications wait until `QUIET` after its last late report, but at most this long."""
_ORDER: Final = ("output", "warning", "missed", "lost", "failure")
"""The style `changes` describes a problem by its last event."""


class SlowRun(Value, frozen=True, kw_only=True):
    due: Instant
    finished_at: Instant


class LateReports(Value, frozen=True, kw_only=True):
    since: Instant
    changed_at: Instant
    notices: dict[str, Notification] = {}  # noqa: RUF012  # msgspec copies it
    """The last one of each kind."""
    slowest_runs: dict[str, SlowRun] = {}  # noqa: RUF012  # msgspec copies it
    """The successes that may have missed a deadline, which only the leader can compute."""
    results: dict[str, tuple[HeldResult, ...]] = {}  # noqa: RUF012
    """The distinct ones of each kind."""


LATE_REPORTS = FeatureTable("late_reports", LateReports)
"""By job ID."""


def extend_hold(state: ClusterState, job_id: str, at: datetime) -> LateReports:
    table = LATE_REPORTS.of(state)
    known = table.get(job_id) or LateReports(since=at, changed_at=at)
    table[job_id] = replace(known, changed_at=at)
    return table[job_id]


def hold(state: ClusterState, run: Run, notification: Notification) -> bool:
    """Keep a notification for later if it must wait, and return whether it must."""
    if run.late_report:
        extend_hold(state, run.job_id, notification.at)
    held = LATE_REPORTS.of(state).get(run.job_id)
    # The last runs of a backlog are not late, and a recovery must not overtake its failure.
    is_reported = bool(run.delegated_to) and not run.is_unreported
    if held is None or not (is_reported or notification.kind == "recovery"):
        return False
    if (earlier := held.notices.get(notification.kind)) and notification.kind != "recovery":
        notification = replace(notification, more=earlier.more + 1)
    if notification.kind in KINDS_WITH_LOGS:
        results = with_result(held.results.get(notification.kind, ()), run, notification)
        held = replace(held, results=held.results | {notification.kind: results})
    LATE_REPORTS.of(state)[run.job_id] = replace(
        held, notices=held.notices | {notification.kind: notification}
    )
    return True


def note_finish_time(state: ClusterState, job: Job, run: Run, at: datetime) -> None:
    held = extend_hold(state, job.id, at)
    # With a deadline such as 06:30, each time of day allows another duration.
    key = f"{run.nominal_time:%H:%M}" if ":" in job.spec.must_end_by else ""
    known = held.slowest_runs.get(key)
    new = SlowRun(due=run.nominal_time, finished_at=run.finished_at or at)
    if known is None or new.finished_at - new.due >= known.finished_at - known.due:
        LATE_REPORTS.of(state)[job.id] = replace(held, slowest_runs=held.slowest_runs | {key: new})


def is_arriving(state: ClusterState, job_id: str, now: datetime) -> bool:
    """Whether the job's alerts should wait for further late reports."""
    held = LATE_REPORTS.of(state).get(job_id)
    if held is None or abs(now - held.since) >= HOLD_MAX:
        return False
    owners = state.delegations.of_job(job_id).values()
    return (
        abs(now - held.changed_at) < QUIET
        or any(
            it.has_backlog and it.node in state.nodes and state.nodes[it.node].up for it in owners
        )
        or any(it.late_report == "older" for it in state.runs_with_node(job_id))
    )


def release(state: ClusterState, job_id: str, deadline: datetime | None, at: datetime) -> None:
    """Queue the held notifications. `deadline` is the last one that a success has missed.

    That deadline sends `too_long` unless it has had an alert. `recovery` comes last, and only if no
    alert is open. A job that was deleted meanwhile sends nothing. Alertmanager gets the late
    failures only while the job still fails.
    """
    job = state.jobs.get(job_id)
    held = LATE_REPORTS.of(state).pop(job_id, None)
    if job is None or held is None:
        return
    if deadline is not None:
        _notify_deadline(state, job, held, deadline, at)
    is_open = has_open_alert(state, job, at)
    notifications = [
        with_other_results(held.notices[it], held.results.get(it, ()))
        for it in _ORDER
        if it in held.notices
    ]
    if success := held.notices.get("success"):
        notifications.append(replace(success, leaves_alert_open=is_open, still=0, open_failures=0))
    if "recovery" in held.notices and not is_open:
        notifications.append(held.notices["recovery"])
    for notification in notifications:
        notify_job(state, job, replace(notification, at=at, is_late_report=True), at)


def _notify_deadline(
    state: ClusterState, job: Job, held: LateReports, deadline: datetime, at: datetime
) -> None:
    known = state.watches.get(job.id, AlertState()).last_deadline
    times = [it.due for it in held.slowest_runs.values() if it.due < deadline < it.finished_at]
    is_new = times and (known is None or known < deadline)
    if is_new and "too_long" in kinds_of(job, state.notify_rule):
        notification = Notification(
            kind="too_long",
            at=at,
            job_id=job.id,
            job=job.name,
            nominal_time=max(times),
            must_end_by=deadline,
            detail="The run succeeded after that time, and its node has now reported it.",
            is_late_report=True,
        )
        notify_job(state, job, notification, at)
