# Replicated state: CONTRIBUTING.md says how to change it.
"""Chooses the channels that get an event, and queues its deliveries."""

from collections.abc import Iterable
from datetime import datetime

import msgspec

from croncord.domain.model import Instant, Job, Value
from croncord.domain.notifications.incidents import (
    ENDED_BY,
    incident_key,
    opens_incident,
    problem_key,
    reported_problems,
)
from croncord.domain.notifications.late_results import is_late_failure
from croncord.domain.notifications.model import INCIDENT_TOOLS, Delivery, Notification
from croncord.domain.notifications.routing import channels_of, kinds_of, style_of
from croncord.domain.runs.gates import Source
from croncord.domain.runs.record import run_id
from croncord.state.notifications.backlogs import count_dropped, update_backlog
from croncord.state.state import ClusterState, FeatureTable

PENDING_MAX = 5000
"""Maximum queued deliveries. Beyond it, one is dropped."""
FINISHED_KEPT = 500
_SCHEDULED = (Source.SCHEDULE, Source.CATCH_UP, Source.EVERY_NODE)


class Mute(Value, frozen=True, kw_only=True):
    """A request for silence that, unlike `notify.muted`, is not part of the job's definition."""

    by: str
    at: Instant
    until: Instant | None = None
    note: str = ""
    withheld: Notification | None = None
    """Unused, but a stored mute can have it."""


MUTES = FeatureTable("mutes", Mute)
"""By job ID."""
INCIDENTS = FeatureTable("incidents", Notification)
"""By channel and `incident_key`, the first alert, until the channel has received its end."""
ALERTED = FeatureTable("alerted", Instant)
"""By channel and problem key, when it last received the alert.

Unlike `INCIDENTS`, it has only what is certain, each of a job's problems, and alerts without an end.
"""
NEW_ALERTS = FeatureTable("new_alerts", Notification)
"""By `problem_key`, until the leader has seen them. It could otherwise miss a short problem."""


def is_muted(state: ClusterState, job: Job) -> bool:
    return job.spec.notify.muted or job.id in MUTES.of(state)


def gets_changes(state: ClusterState, channel: str) -> bool:
    return style_of(state.channels[channel]) == "changes"


def route_event(
    state: ClusterState, job: Job, notification: Notification, *, is_listed: bool = True
) -> list[str]:
    """Return the channels that get a job's event now, and keep it for those that get it later.

    `is_listed` is false for an alert that the list of open problems does not cover.
    """
    if job.id in MUTES.of(state) and notification.kind != "approval":  # it would expire unseen
        for channel in channels_of(job, state.notify_rule):
            note_unsent(state, channel, notification)
        return []
    names = [it for it in channels_of(job, state.notify_rule) if it in state.channels]
    # A recovery takes the place of the `success` event, of which none may be missing.
    if notification.kind == "recovery" and "success" in kinds_of(job, state.notify_rule):
        success = msgspec.structs.replace(notification, kind="success")
        for name in (it for it in names if gets_changes(state, it)):
            key = run_id(job.id, notification.at, f"success:{notification.run_id}", name)
            post(state, key, name, success, notification.at)
    return _divert_problem(state, names, notification) if is_listed else names


def note_unsent(state: ClusterState, channel: str, notification: Notification) -> None:
    """Let the leader send the current state of an alert's problem instead, while that is open."""
    for problem in reported_problems(notification):
        ALERTED.of(state).pop(f"{channel}/{problem}", None)


def _divert_problem(
    state: ClusterState, channels: Iterable[str], notification: Notification
) -> list[str]:
    """Return the channels without those for which the leader reports this as a change."""
    names = [it for it in channels if it in state.channels]
    if not opens_incident(notification) and notification.kind not in ENDED_BY.values():
        return names
    direct = [it for it in names if not gets_changes(state, it)]
    if direct != names and opens_incident(notification):
        key = problem_key(notification)
        earlier = NEW_ALERTS.of(state).get(key)
        if not _would_hide_backlog(notification, earlier):
            NEW_ALERTS.of(state)[key] = notification
        if notification.nominal_time is not None:
            note_missed_time(state, key, notification.nominal_time)
        if earlier is not None and earlier.since is not None:
            note_missed_time(state, key, earlier.since)
    return direct


def _would_hide_backlog(alert: Notification, unseen: Notification | None) -> bool:
    """Whether an alert would replace late failures, which the list of problems does not count."""
    if unseen is None:
        return False
    return is_late_failure(unseen) and not is_late_failure(alert)


def note_missed_time(state: ClusterState, key: str, due: datetime) -> None:
    """Keep the first missed time with a new alert, so that it says when an outage began."""
    alert = NEW_ALERTS.of(state).get(key)
    if alert is not None and alert.kind == "missed" and alert.source in _SCHEDULED:
        since = min(alert.since or due, due)
        NEW_ALERTS.of(state)[key] = msgspec.structs.replace(alert, since=since)


def notify_job(state: ClusterState, job: Job, notification: Notification, at: datetime) -> None:
    """Queue a notification for each of the job's channels."""
    why = ":must_end_by" if notification.must_end_by else ""
    key = f"{notification.kind}:{notification.run_id}:{notification.attempt}{why}"
    for channel in route_event(state, job, notification):
        if notification.kind == "missed" and _post_shared(state, job, channel, notification, at):
            continue
        timed = _with_start(state, channel, notification)
        post(state, run_id(job.id, at, key, channel), channel, timed, at)


def _post_shared(
    state: ClusterState, job: Job, channel: str, missed: Notification, at: datetime
) -> bool:
    """Let the missed runs of one minute share a delivery. Return false after its first attempt.

    `notify_result` merges the runs that it reports by their cause instead.
    """
    key = run_id(job.id, at.replace(second=0, microsecond=0), "missed", channel)
    known = state.deliveries.get(key)
    if known is not None and known.tries == 0:
        grown = msgspec.structs.replace(known.notice, more=known.notice.more + 1 + missed.more)
        state.deliveries[key] = msgspec.structs.replace(known, notice=grown)
        return True
    if known is None and key not in state.delivered:
        post(state, key, channel, missed, at)
        return True
    return False


def _with_start(state: ClusterState, channel: str, notification: Notification) -> Notification:
    """Let a recovery say how long the problem has lasted."""
    alert = INCIDENTS.of(state).get(f"{channel}/{incident_key(notification)}")
    if alert is None or notification.kind != "recovery":
        return notification
    return msgspec.structs.replace(notification, since=problem_start(alert))


def problem_start(alert: Notification) -> datetime:
    """Return when an alert's problem began. After an outage, that is long before the alert."""
    if alert.open_since is not None:
        return alert.open_since
    if alert.kind == "missed" and alert.source in _SCHEDULED and alert.nominal_time:
        return min(alert.nominal_time, alert.at)
    return alert.at


def notify_cluster(
    state: ClusterState, notification: Notification, key: str, happened_at: datetime
) -> None:
    """Queue a notification for the default channels, once per `key` and `happened_at`."""
    for channel in _divert_problem(state, state.notify_rule.channels, notification):
        post(
            state,
            run_id("cluster", happened_at, key, channel),
            channel,
            notification,
            notification.at,
        )


def post(
    state: ClusterState, key: str, channel: str, notification: Notification, at: datetime
) -> Delivery:
    """Queue a delivery, deduplicated by `key`. Drop another if the queue is full."""
    known = state.deliveries.get(key) or state.delivered.get(key)
    if known is not None:
        return known
    delivery = Delivery(id=key, channel=channel, notice=notification, created_at=at, next_at=at)
    if notification.kind != "output" or state.channels[channel].kind not in INCIDENT_TOOLS:
        _queue(state, delivery)
    return delivery


def _queue(state: ClusterState, delivery: Delivery) -> None:
    at = delivery.created_at
    state.deliveries[delivery.id] = delivery
    update_backlog(state, delivery.channel, at)
    while len(state.deliveries) > PENDING_MAX:
        # The alerts for a dead channel must not leave the others without any room.
        surplus = state.deliveries.least_important(spared=PENDING_MAX // 50)
        count_dropped(state, surplus.channel, at)
        finish(state, surplus, at, dropped=f"more than {PENDING_MAX} notifications were queued")


def finish(state: ClusterState, delivery: Delivery, at: datetime, *, dropped: str = "") -> None:
    """Move a delivery from the queue to the bounded delivery history."""
    state.deliveries.pop(delivery.id, None)
    if dropped and not (delivery.unconfirmed or delivery.left):  # those have reached someone
        note_unsent(state, delivery.channel, delivery.notice)
    state.delivered[delivery.id] = msgspec.structs.replace(
        delivery,
        state="dropped" if dropped else "delivered",
        finished_at=at,
        detail=dropped or delivery.detail,
    )
    while len(state.delivered) > FINISHED_KEPT:
        del state.delivered[_first_to_forget(state)]
    update_backlog(state, delivery.channel, at)


def _first_to_forget(state: ClusterState) -> str:
    """Leave half of the history to alerts. It still has every alert since its oldest entry."""
    history = state.delivered
    if history.routine_count > FINISHED_KEPT // 2:
        return history.least_important().id
    return next(iter(history))
