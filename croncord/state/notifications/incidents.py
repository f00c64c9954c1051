# Replicated state: CONTRIBUTING.md says how to change it.
"""The alerts that channels have received as events, so that they miss no start and no end."""

from collections.abc import Iterable, Iterator
from datetime import datetime
from itertools import takewhile

from msgspec.structs import replace

from croncord.domain.model import Job
from croncord.domain.notifications.incidents import (
    ends_incident,
    incident_key,
    is_routine,
    opens_incident,
    problems_of_incident,
    reported_problems,
)
from croncord.domain.notifications.model import (
    INCIDENT_TOOLS,
    PEOPLES_KINDS,
    Delivery,
    Notification,
)
from croncord.state.adoptions.alerts import alert_notification, notified_job
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.calendars import ALERT_AFTER_FAILURES
from croncord.state.delegations.alerts import LATE_REPORTS
from croncord.state.notifications.alerts import store_alert_state
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS
from croncord.state.notifications.node_alerts import NODE_ALERTS
from croncord.state.notifications.open_alerts import has_open_alert
from croncord.state.notifications.outbox import (
    ALERTED,
    INCIDENTS,
    finish,
    gets_changes,
)
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState, FeatureTable

FIRST_CLUSTER_ID = FeatureTable("first_cluster_id", str)
"""Under the empty key, the cluster's ID before its first restore."""
_OVERTAKEN = "a later alert was delivered first"
_MAYBE_WITHHELD = "muted"
"""The `reason` of a converted alert, which may have begun before its job's mute."""


def incident_cluster_id(state: ClusterState) -> str:
    """Return the ID in the keys of incidents. A restore keeps it, so that they can be closed."""
    return FIRST_CLUSTER_ID.of(state).get("", state.cluster_id)


def wants_recovery(state: ClusterState, job: Job | None) -> bool:
    """Whether ends are sent. A program without them could take one for another failure."""
    return job is None or "recovery" in (job.spec.notify.on or state.notify_rule.on)


def note_received(state: ClusterState, delivery: Delivery, at: datetime) -> None:
    channel = state.channels[delivery.channel]
    notification = delivery.notice
    # An alert may have overtaken it. Only an incident tool resolves its incident all the same.
    if is_routine(notification) and channel.kind not in INCIDENT_TOOLS:
        return
    if channel.kind in PEOPLES_KINDS:
        _drop_overtaken_successes(state, delivery, at)
    if ends_incident(notification):
        INCIDENTS.of(state).pop(f"{channel.name}/{incident_key(notification)}", None)
        for problem in problems_of_incident(incident_key(notification)):
            ALERTED.of(state).pop(f"{channel.name}/{problem}", None)
    elif (
        opens_incident(notification)
        and not notification.problems
        and not gets_changes(state, channel.name)
    ):
        _open(state, channel.name, notification)
        _note_alerted(state, channel.name, reported_problems(notification), at)
        if channel.kind in INCIDENT_TOOLS:
            _drop_overtaken_ends(state, delivery, at)


def _open(state: ClusterState, channel: str, alert: Notification) -> None:
    if state.channels[channel].kind == "alertmanager":  # it is kept in sync with the state
        return
    wants_end = alert.adoption or wants_recovery(state, notified_job(state, alert.job_id))
    if wants_end and not has_received(state, channel, alert):
        brief = replace(alert, excerpt="", error="", other_results=())
        INCIDENTS.of(state)[f"{channel}/{incident_key(alert)}"] = brief


def _note_alerted(state: ClusterState, channel: str, problems: Iterable[str], at: datetime) -> None:
    if records_alerts(state, channel):
        for problem in problems:
            ALERTED.of(state)[f"{channel}/{problem}"] = at


def records_alerts(state: ClusterState, channel: str) -> bool:
    """Whether `ALERTED` says what the channel knows. Alertmanager gets all alerts again and again."""
    return state.channels[channel].kind != "alertmanager" and not gets_changes(state, channel)


def queued_alerts(state: ClusterState) -> set[str]:
    """Return the keys that the queued deliveries will add to `ALERTED`."""
    deliveries = state.deliveries.values()
    return {f"{it.channel}/{key}" for it in deliveries for key in reported_problems(it.notice)}


def forget_alerted(state: ClusterState, channel: str) -> None:
    """Let the leader send the open problems again, because the destination may lack them."""
    table = ALERTED.of(state)
    for key in [it for it in table if it.startswith(f"{channel}/")]:
        del table[key]


def has_received(state: ClusterState, channel: str, alert: Notification) -> bool:
    """Whether the channel is known to have an open alert about the same subject."""
    known = INCIDENTS.of(state).get(f"{channel}/{incident_key(alert)}")
    return known is not None and known.reason != _MAYBE_WITHHELD


def _drop_overtaken_ends(state: ClusterState, alert: Delivery, at: datetime) -> None:
    """Drop the ends that an alert has overtaken, such as rejected ones, which would resolve it."""
    about = state.deliveries.about(alert.channel, incident_key(alert.notice))
    for it in [*takewhile(lambda it: it.id != alert.id, about)]:
        if ends_incident(it.notice):
            finish(state, it, at, dropped=_OVERTAKEN)


def _drop_overtaken_successes(state: ClusterState, alert: Delivery, at: datetime) -> None:
    """Keep "succeeded" from being the last that people read about a job with an open problem."""
    notification = alert.notice
    job_ids = [it.job_id for it in notification.problems if it.ended_at is None]
    if opens_incident(notification) and not notification.problems:
        job_ids = [notification.job_id]
    for job_id in filter(None, job_ids):
        for it in [*state.deliveries.about(alert.channel, f"job/{job_id}")]:
            is_earlier = it.created_at <= alert.created_at
            if is_earlier and is_routine(it.notice) and ends_incident(it.notice):
                finish(state, it, at, dropped=_OVERTAKEN)


def has_ended(state: ClusterState, alert: Notification, now: datetime) -> bool:
    if alert.job_id and not (alert.adoption or alert.cluster_problem):
        job = state.jobs.get(alert.job_id)
        is_held = alert.job_id in LATE_REPORTS.of(state)
        return job is None or not (is_held or has_open_alert(state, job, now))
    return incident_key(alert) not in map(incident_key, standing_alerts(state, now))


def forget_alerts(state: ClusterState, end: Notification) -> None:
    """Clear a job's ended alerts, so that it sends no second recovery and can be late again."""
    if end.kind == "recovery" and (alert_state := state.watches.get(end.job_id)):
        cleared = replace(alert_state, trouble={}, trouble_due={}, skipping=(), is_late=False)
        store_alert_state(state, end.job_id, alert_state, cleared)


def standing_alerts(state: ClusterState, now: datetime) -> Iterator[Notification]:
    """Yield the open alerts that are not about runs. A loss of quorum cannot be in the state."""
    if (alerted_at := state.cluster_delays.alerted_at) is not None:
        yield Notification(kind="delayed", at=alerted_at)
    yield from NODE_ALERTS.of(state).values()
    yield from CLUSTER_ALERTS.of(state).values()
    for name, calendar in state.calendars.items():
        if calendar.source is not None and calendar.source.failures >= ALERT_AFTER_FAILURES:
            yield Notification(kind="calendar", at=now, calendar=name, detail=calendar.source.error)
    for name, source in SOURCES.of(state).items():
        if source.alert:
            yield Notification(kind="source_failure", at=now, git_source=name, detail=source.alert)
    for adoption in ADOPTIONS.of(state).values():
        if adoption.alert:
            yield alert_notification(state, adoption, now)
