# Replicated state: CONTRIBUTING.md says how to change it.
"""The alerts that are sent when a mute ends. The leader does that for the style `changes`."""

from collections.abc import Iterator
from datetime import datetime

from msgspec.structs import replace

from croncord.domain.feature_level import Rule
from croncord.domain.model import Job
from croncord.domain.notifications.model import AlertState, Notification
from croncord.domain.notifications.routing import kinds_of, late_since
from croncord.state.adoptions.alerts import alert_notification
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.notifications.incidents import has_received
from croncord.state.notifications.job_changes import open_failure_notification
from croncord.state.notifications.open_alerts import has_open_alert, overdue_run
from croncord.state.notifications.outbox import MUTES, event_channels, is_muted, post_still_open
from croncord.state.notifications.timed_alerts import overdue_notification
from croncord.state.state import ClusterState


def end_mute(state: ClusterState, job_id: str, at: datetime) -> None:
    mute, job = MUTES.of(state).pop(job_id, None), state.jobs.get(job_id)
    if mute is not None and job is not None:
        _send_open_alerts(state, job, at, mute.withheld)


def end_mute_by_edit(state: ClusterState, job: Job, old: Job | None, at: datetime) -> None:
    """Send the open alerts of a saved job if `notify.muted` was turned off."""
    if old is not None and old.spec.notify.muted:
        _send_open_alerts(state, job, at, None)


def _send_open_alerts(
    state: ClusterState, job: Job, at: datetime, withheld: Notification | None
) -> None:
    """Queue a job's open alerts for the channels that lack them, or have missed `withheld`."""
    if not state.has(Rule.PROBLEM_REPORTS) or is_muted(state, job):
        return
    alerts, wanted = [], kinds_of(job, state.notify_rule)
    if has_open_alert(state, job, at):
        alerts = [it for it in _run_alerts(state, job, at, withheld) if it.kind in wanted][:1]
    if (adoption := ADOPTIONS.of(state).get(job.id)) and adoption.alert:
        alerts.append(alert_notification(state, adoption, at))
    for alert in alerts:
        is_news = withheld is not None and not alert.adoption
        for channel in event_channels(state, job):
            if is_news or not has_received(state, channel, alert):
                post_still_open(state, channel, alert, at)


def _run_alerts(
    state: ClusterState, job: Job, at: datetime, withheld: Notification | None
) -> Iterator[Notification]:
    """Yield the descriptions of a job's open alert, the most serious first."""
    alert_state = state.watches.get(job.id, AlertState())
    failure = open_failure_notification(state, job, at)
    if failure and alert_state.trouble:  # otherwise `notify.after_failures` holds it back
        yield failure
    if late_since(job, alert_state, at):
        yield overdue_notification(state, job, at, None)
    if withheld is not None:
        yield withheld
    slow = Notification(kind="too_long", at=at, job_id=job.id, job=job.name, failures=job.failures)
    if job.spec.must_end_by and alert_state.missed_deadline:
        yield replace(slow, must_end_by=alert_state.missed_deadline)
    if overdue := overdue_run(state, job, at):
        run = state.open_runs.get(overdue[1])
        yield overdue_notification(state, job, at, run) if run else slow
