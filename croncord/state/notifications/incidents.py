# Replicated state: CONTRIBUTING.md says how to change it.
"""The alerts that channels have received as events, so that they miss no start and no end."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import takewhile

from msgspec.structs import replace

from croncord.domain.feature_level import Rule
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
    AlertState,
    Delivery,
    Notification,
)
from croncord.domain.notifications.routing import channels_of, deadline_in_alert, late_since
from croncord.state.adoptions.alerts import alert_notification, notified_job
from croncord.state.adoptions.table import ADOPTIONS
from croncord.state.calendars import ALERT_AFTER_FAILURES
from croncord.state.delegations.alerts import LATE_REPORTS
from croncord.state.notifications.alerts import store_alert_state
from croncord.state.notifications.cluster_problems import CLUSTER_ALERTS
from croncord.state.notifications.node_alerts import NODE_ALERTS
from croncord.state.notifications.open_alerts import has_open_alert, jobs_that_may_have_alerts
from croncord.state.notifications.outbox import (
    ALERTED,
    FINISHED_KEPT,
    INCIDENTS,
    MUTES,
    finish,
    gets_changes,
    note_unsent,
)
from croncord.state.sources.table import SOURCES
from croncord.state.state import ClusterState, FeatureTable

FIRST_CLUSTER_ID = FeatureTable("first_cluster_id", str)
"""Under the empty key, the cluster's ID before its first restore."""
_OVERTAKEN = "a later alert was delivered first"
_MAYBE_WITHHELD = "muted"
"""The `reason` of an alert from before the upgrade, which may have begun before its job's mute."""


def incident_cluster_id(state: ClusterState) -> str:
    """Return the ID in the keys of incidents. A restore keeps it, so that they can be closed.

    Below feature level 6, a restore changes the keys in PagerDuty and Opsgenie.
    """
    return FIRST_CLUSTER_ID.of(state).get("", state.cluster_id)


def wants_recovery(state: ClusterState, job: Job | None) -> bool:
    """Whether ends are sent. A program without them could take one for another failure."""
    return job is None or "recovery" in (job.spec.notify.on or state.notify_rule.on)


def note_received(state: ClusterState, delivery: Delivery, at: datetime) -> None:
    channel, notification = state.channels[delivery.channel], delivery.notice
    if state.has(Rule.ALERTS_FIRST):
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
        if state.has(Rule.DERIVED_ALERTS):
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


def _alerted_since(
    state: ClusterState, job: Job, alert_state: AlertState, now: datetime
) -> datetime:
    """Return when a job's problem began, which its recovery reports; `now` if that is unknown."""
    failed = (it.since for it in state.failures.of_job(job.id))
    # Not before the first failure, or the reporter could take that failure for a new problem.
    return min(failed, default=late_since(job, alert_state, now) or now)


def start_from_alerts(state: ClusterState, at: datetime) -> None:
    """Take the open alerts as received, just before the cluster reaches `Rule.PROBLEM_REPORTS`.

    They are not sent again, and their ends go only to the channels that are on their route now.
    A job that had paused itself is announced once.
    """
    alerts = [*standing_alerts(state, at)]
    for job_id, alert_state in [*state.watches.items()]:
        store_alert_state(
            state,
            job_id,
            alert_state,
            replace(alert_state, missed_deadline=deadline_in_alert(alert_state)),
        )
        if job := state.jobs.get(job_id):
            since = _alerted_since(state, job, alert_state, at)
            alerts += _alerts_of_job(state, job, alert_state, since)
    for alert in alerts:
        _take_as_received(state, alert)


def _alerts_of_job(
    state: ClusterState, job: Job, alert_state: AlertState, since: datetime
) -> list[Notification]:
    kinds = {*alert_state.trouble.values(), "late" if alert_state.is_late else ""}
    sent = (it for it in job.spec.notify.on or state.notify_rule.on if it in kinds)
    return [Notification(kind=it, at=since, job_id=job.id, job=job.name) for it in sent]


def _take_as_received(state: ClusterState, alert: Notification) -> None:
    """Record the alert for its job's channels or, without a job, for the default channels."""
    job = notified_job(state, alert.job_id)
    if job is None:
        names, is_muted = state.notify_rule.channels, False
    else:
        names, is_muted = channels_of(job, state.notify_rule), job.spec.notify.muted
    for name in names:
        if (channel := state.channels.get(name)) is None:
            continue
        if not is_muted:
            _open(state, name, alert)
        elif channel.kind in INCIDENT_TOOLS:  # only they ignore a needless end
            _open(state, name, replace(alert, reason=_MAYBE_WITHHELD))


def alerts_without_end(state: ClusterState, at: datetime) -> list[tuple[str, Notification]]:
    """Return the alerts that channels may still have, just before `Rule.ENDS_AT_UPGRADE`.

    Below `Rule.PROBLEM_REPORTS`, an alert got no end if its job was deleted or recovered in a mute.
    """
    found: dict[tuple[str, str], Notification] = {}
    for it in state.delivered.values():
        if it.state != "delivered" or it.channel not in state.channels:
            continue
        key = it.channel, incident_key(it.notice)
        if ends_incident(it.notice):
            found.pop(key, None)
        elif opens_incident(it.notice) and not gets_changes(state, it.channel):
            found.setdefault(key, it.notice)
    alerts = [(channel, alert) for (channel, _), alert in found.items()]
    if not state.has(Rule.PROBLEM_REPORTS):  # the history may be too short for them
        alerts += _alerts_of_deleted_jobs(state, at)
    return alerts


def _alerts_of_deleted_jobs(
    state: ClusterState, at: datetime
) -> Iterator[tuple[str, Notification]]:
    for job_id, summary in state.run_summaries.items():
        job = state.job_or_deleted(job_id)
        if job is None or job.spec.notify.muted or summary.watch is None:
            continue
        since = min((it.since for it in summary.failures), default=at)
        for channel in sorted(state.channels.keys() & channels_of(job, state.notify_rule)):
            yield from ((channel, it) for it in _alerts_of_job(state, job, summary.watch, since))


def note_missing_ends(
    state: ClusterState, alerts: Iterable[tuple[str, Notification]], at: datetime
) -> None:
    """Let the leader send the ends of those alerts whose problems are over."""
    for channel, alert in alerts:
        is_purged = bool(alert.job_id) and notified_job(state, alert.job_id) is None
        if is_purged and "recovery" not in state.notify_rule.on:
            continue
        if has_ended(state, alert, at):
            _open(state, channel, alert)


def start_from_incidents(state: ClusterState, at: datetime) -> None:
    """Fill `ALERTED` when the cluster reaches `Rule.DERIVED_ALERTS`. In doubt, repeat nothing."""
    history = _alerts_in_history(state)
    for key, alert in INCIDENTS.of(state).items():
        if alert.reason != _MAYBE_WITHHELD:
            _note_alerted(state, key.partition("/")[0], reported_problems(alert), at)
    for job in filter(None, map(state.jobs.get, sorted(jobs_that_may_have_alerts(state)))):
        mute = MUTES.of(state).get(job.id)
        for channel in sorted(state.channels.keys() & channels_of(job, state.notify_rule)):
            _note_alerted(state, channel, _received_problems(state, job, channel, history, at), at)
            if mute is not None and mute.withheld is not None:
                note_unsent(state, channel, mute.withheld)


def _alerts_in_history(state: ClusterState) -> dict[str, list[str]]:
    """Return the problems that were delivered since the last end, by channel and `incident_key`."""
    found: dict[str, list[str]] = {}
    for it in state.delivered.values():
        key = f"{it.channel}/{incident_key(it.notice)}"
        if ends_incident(it.notice):
            found[key] = []
        elif it.state == "delivered":
            found.setdefault(key, []).extend(reported_problems(it.notice))
    return found


def _received_problems(
    state: ClusterState, job: Job, channel: str, history: Mapping[str, list[str]], now: datetime
) -> Sequence[str]:
    """Return the problems of a job whose alerts the channel has or may have received."""
    key = f"{channel}/job/{job.id}"
    since = _alerted_since(state, job, state.watches.get(job.id, AlertState()), now)
    first = INCIDENTS.of(state).get(key)
    if first is not None and first.reason != _MAYBE_WITHHELD:
        since = min(since, first.at)
    elif wants_recovery(state, job):  # so it would have an entry
        return history.get(key, ())
    if _history_covers(state, since, now):
        return history.get(key, ())
    return problems_of_incident(f"job/{job.id}")


def _history_covers(state: ClusterState, since: datetime, now: datetime) -> bool:
    """Whether the delivery history goes back to that time, which is `now` if it is unknown."""
    if len(state.delivered) < FINISHED_KEPT:
        return True
    oldest = next(iter(state.delivered.values()))
    return (oldest.finished_at or oldest.created_at) < since < now
