"""Syncs active alerts to Prometheus Alertmanager. See "Alertmanager" in DESIGN.md."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import chain
from typing import Any, Final

from msgspec.structs import replace

from croncord.clock import Clock
from croncord.clock.pacing import paced
from croncord.domain.notifications.incidents import problem_key
from croncord.domain.notifications.model import Channel, Delivery, Kind, Notification
from croncord.domain.notifications.routing import NO_REQUEST, channels_of
from croncord.domain.notifications.text import (
    JobFacts,
    circumstances,
    headline,
    job_lines,
    link_to,
    log_excerpt,
)
from croncord.domain.runs.record import Run
from croncord.errors import CronCordError
from croncord.features.notifications.alerts.active import (
    ActiveAlert,
    ActiveAlerts,
    Labels,
    is_one_off,
    labels_of,
)
from croncord.features.notifications.channels.alert_batches import post_alerts
from croncord.features.notifications.channels.chats import Address
from croncord.features.notifications.channels.context import base_url, job_facts
from croncord.features.notifications.channels.sizes import SizeLimits
from croncord.features.notifications.channels.webhook import DeliveryError, Receipt
from croncord.service.problems.listing import ProblemList
from croncord.service.problems.masking import masked_notification
from croncord.service.problems.problem import Problem
from croncord.state.adoptions.alerts import notified_job
from croncord.state.port import Replica
from croncord.state.state import ClusterState
from croncord.text.timestamps import iso_utc

log = logging.getLogger(__name__)

RESEND_SECONDS: Final = 30.0
LIFETIME: Final = timedelta(minutes=15)
"""An alert that is not sent again ends after this time. It outlasts a restart of the whole cluster."""
ONE_OFF_LIFETIME: Final = timedelta(minutes=5)
"""Longer than a route's usual `group_wait`, within which a resolved alert notifies no receiver."""
RESEND_RESOLVED_FOR: Final = timedelta(minutes=5)
_SUBJECTS_PER_REQUEST: Final = 100
_CLUSTER: Final = ":cluster"
_QUORUM: Final = ":quorum"
"""Alerts are grouped by subject, which is one of these two or a job ID."""
_RESOLVES: Final[Mapping[Kind, Kind]] = {
    "node_up": "node_down",
    "adoption_recovery": "adoption_problem",
    "cluster_recovery": "cluster_problem",
}

_Json = dict[str, Any]


@dataclass
class _Alert:
    notice: Notification
    starts_at: datetime
    resolved_at: datetime | None = None
    problems: Sequence[Problem] = ()
    is_described: bool = True
    """Whether the notification has the details. If not, the annotations are those of the problems."""
    rendered: tuple[object, dict[str, str]] | None = None
    """The last annotations after their inputs, because masking is most of the cost of a resend."""

    def follow(self, active: ActiveAlert, recent: Notification | None) -> None:
        """Take the newest description that is still true."""
        self.problems = active.problems
        basic = active.notification
        # The state has the nodes that are still down, and the first notification has them all.
        if basic.outage or basic.cluster_problem:
            self.notice = basic
            self.is_described = True
            return
        if not self.problems or basic.kind not in ("failure", "late"):
            self.notice = recent or (self.notice if self.is_described else basic)
            self.is_described = True
            return
        known = (recent, self.notice) if self.is_described else (recent,)
        found = next((it for it in known if it and _reports(it, self.problems)), None)
        self.notice = found or basic
        self.is_described = found is not None


def _reports(notification: Notification, problems: Sequence[Problem]) -> bool:
    """Whether it is about one of the problems, and not about an earlier one with the same labels."""
    key = problem_key(notification)
    return any(
        it.since is None or it.since <= notification.at or notification.run_id == it.run_id != ""
        for it in problems
        if it.key == key
    )


@dataclass
class _Destination:
    """A channel with its firing and recently resolved alerts. It outlives a deleted channel."""

    channel: Channel
    alerts: dict[str, dict[Labels, _Alert]] = field(default_factory=dict)
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held while a request is built and sent, so that a resend cannot overtake a recovery."""
    is_failing: bool = False

    def update(
        self,
        subject: str,
        active: Mapping[Labels, ActiveAlert],
        recent: Mapping[Labels, Notification],
        now: datetime,
    ) -> None:
        """Fire the active alerts and resolve the others. `recent` has more detailed descriptions."""
        alerts = self.alerts.pop(subject, {})
        for labels, it in active.items():
            known = alerts.get(labels)
            if known is not None and known.resolved_at is None:
                known.follow(it, recent.get(labels))
            elif it.may_start:
                new = alerts[labels] = _Alert(it.notification, now, is_described=False)
                new.follow(it, recent.get(labels))
                new.starts_at = new.notice.at if new.is_described else it.problems[0].since or now
        for labels in alerts.keys() - active.keys():
            resolved_at = alerts[labels].resolved_at = alerts[labels].resolved_at or now
            if abs(now - resolved_at) > RESEND_RESOLVED_FOR:
                del alerts[labels]
        if alerts:
            self.alerts[subject] = alerts

    def firing(self, subject: str, labels: Labels) -> _Alert | None:
        alert = self.alerts.get(subject, {}).get(labels)
        return alert if alert is not None and alert.resolved_at is None else None


def _alone(notification: Notification) -> Notification:
    """Remove the other problems that share a chat's message."""
    if not notification.problems:
        return notification
    return replace(notification, problems=(), problem_counts={})


def _only_adds_failure(notification: Notification, alert: _Alert) -> bool:
    """Whether the alert stays as it is, so that a burst need not read the job's failures each time."""
    if notification.kind not in ("failure", "lost", "missed") or notification.is_paused:
        return False
    return _reports(notification, alert.problems) and not _acknowledgment(alert.problems)


def _annotations(alert: _Alert, notification: Notification, facts: JobFacts) -> dict[str, str]:
    if alert.is_described:
        told = {problem_key(notification)}
        if notification.is_paused:
            told.add(f"auto_pause/{notification.job_id}")
        summary = headline(notification, facts)
        lines = circumstances(notification, facts)
        others = [it for it in alert.problems if it.key not in told]
    else:
        first, *others = alert.problems
        summary = f"{first.name} {first.summary}"
        lines = [f"Run: {first.advice}", *job_lines(notification, facts)]
    if alert.resolved_at is None:
        lines += [f"{it.name} {it.summary}." for it in others]
    return {
        "summary": summary,
        "description": "\n".join(lines),
        "logs": log_excerpt(notification, facts),
        "acknowledged": _acknowledgment(alert.problems),
    }


def _acknowledgment(problems: Sequence[Problem]) -> str:
    """Describe it if all the problems have one."""
    known = problems[0].acknowledgment if problems else None
    if known is None or not all(it.acknowledgment for it in problems):
        return ""
    words = f"by {known.by} until {iso_utc(known.until)}" if known.until else f"by {known.by}"
    return f"{words}: {known.note}" if known.note else words


class Alertmanagers:
    """Runs on every node, so that a new leader knows what to resolve. Only the leader resends."""

    def __init__(
        self,
        *,
        replica: Replica,
        clock: Clock,
        problems: ProblemList,
        address_of: Callable[[Channel], Address],
        record_of: Callable[[str], Run | None],
    ) -> None:
        self._replica = replica
        self._clock = clock
        self._alerts = ActiveAlerts(problems)
        self._address_of = address_of
        self._record_of = record_of
        self._sizes = SizeLimits(clock)
        self._destinations: dict[tuple[str, str], _Destination] = {}
        """By channel name and host."""
        self._no_quorum: Notification | None = None

    async def send(self, state: ClusterState, channel: Channel, delivery: Delivery) -> Receipt:
        """Send the current alerts of the notification's subject. Raises DeliveryError."""
        notification = delivery.notice
        labels = labels_of(state, notification)
        if is_one_off(notification):
            if notification.kind == "test":  # otherwise a second test would count as a duplicate
                labels |= {("test", delivery.id)}
            alert = _Alert(notification, starts_at=notification.at)
            return await self._post(channel, [self._encode(labels, alert, ONE_OFF_LIFETIME)])
        subject = notification.job_id or _CLUSTER
        if notification.kind in ("no_quorum", "quorum"):
            subject = _QUORUM
            self._no_quorum = notification if labels else None
        self._find_destinations()
        destination = self._destination(channel)
        if notification.kind == "recovery" and subject not in destination.alerts:
            # The alert may have been sent before this node started, and its work given up since.
            end = Notification(
                kind="recovery",
                at=notification.at,
                job_id=notification.job_id,
                job=notification.job,
                reason="closed",
            )
            possible = (replace(end, kind="failure"), replace(end, kind="late"))
            destination.alerts[subject] = {
                labels_of(state, it): _Alert(end, starts_at=end.at) for it in possible
            }
        if notification.kind in _RESOLVES:  # it may have been sent before this node started
            alerts = destination.alerts.setdefault(subject, {})
            alert_labels = labels_of(
                state, replace(notification, kind=_RESOLVES[notification.kind])
            )
            alerts.setdefault(alert_labels, _Alert(notification, starts_at=notification.at))
        known = destination.firing(subject, labels)
        if known and _only_adds_failure(notification, known):
            known.notice = notification
            known.is_described = True
        else:
            self._update(subject, {labels: notification})
        return await self._send_subjects(destination, [subject])

    async def run(self) -> None:
        while True:
            await self.resend()
            await self._clock.sleep(RESEND_SECONDS)

    async def resend(self) -> None:
        """Update all alerts from the state, and send those that this node is responsible for."""
        self._find_destinations()
        if not self._destinations:
            return
        leads = await self._leads()
        state = self._replica.state
        if self._replica.status().has_quorum:
            self._no_quorum = None
        history = [*state.delivered.values(), *state.deliveries.values()]
        history.sort(key=lambda it: it.notice.at)
        recent = {labels_of(state, it.notice): _alone(it.notice) async for it in paced(history)}
        known = chain.from_iterable(it.alerts for it in self._destinations.values())
        job_ids = self._alerts.refresh(state, self._clock.now())
        async for subject in paced({_CLUSTER, _QUORUM, *job_ids, *known}):
            self._update(subject, recent)
        await asyncio.gather(
            *(
                self._resend_to(it, [*it.alerts] if leads else [_QUORUM])
                for it in self._destinations.values()
            )
        )
        current = {(it.name, it.shown) for it in self._channels()}
        self._destinations = {
            key: it for key, it in self._destinations.items() if it.alerts or key in current
        }

    async def _leads(self) -> bool:
        """Whether this node is the leader and its state is up to date."""
        if self._replica.status().role != "leader":
            return False
        try:
            await self._replica.barrier()
        except CronCordError:
            return False
        return True

    def _channels(self) -> list[Channel]:
        return [it for it in self._replica.state.channels.values() if it.kind == "alertmanager"]

    def _find_destinations(self) -> None:
        for channel in self._channels():
            self._destination(channel).channel = channel

    def _destination(self, channel: Channel) -> _Destination:
        return self._destinations.setdefault((channel.name, channel.shown), _Destination(channel))

    def _active(self, subject: str, now: datetime) -> tuple[Iterable[str], Iterable[ActiveAlert]]:
        """Return the names of a subject's channels, and its active alerts."""
        state = self._replica.state
        if subject == _QUORUM:
            it = self._no_quorum
            return state.notify_rule.channels, [ActiveAlert(it)] if it else []
        if subject == _CLUSTER:
            return state.notify_rule.channels, self._alerts.of_cluster(state, now)
        if (job := notified_job(state, subject)) is None:
            return (), ()
        return channels_of(job, state.notify_rule), self._alerts.of_job(state, job, now)

    def _update(self, subject: str, recent: Mapping[Labels, Notification]) -> None:
        state = self._replica.state
        now = self._clock.now()
        names, alerts = self._active(subject, now)
        active = {labels_of(state, it.notification): it for it in alerts}
        channels = (state.channels[name] for name in names if name in state.channels)
        routed = {(it.name, it.shown) for it in channels if it.kind == "alertmanager"}
        hosts = {host for _, host in routed}
        for (name, host), destination in self._destinations.items():
            if (name, host) in routed:
                destination.update(subject, active, recent, now)
            elif active and host in hosts:  # resolving would end the other channel's alerts
                destination.alerts.pop(subject, None)
            else:
                destination.update(subject, {}, recent, now)

    async def _resend_to(self, destination: _Destination, subjects: list[str]) -> None:
        failure = None
        for start in range(0, len(subjects), _SUBJECTS_PER_REQUEST):
            try:
                batch = subjects[start : start + _SUBJECTS_PER_REQUEST]
                await self._send_subjects(destination, batch)
            except DeliveryError as error:
                failure = error
                if not error.reached:
                    break
        if failure and not destination.is_failing:
            log.warning(
                "could not resend the active alerts to %s: %s; retrying every %d s",
                destination.channel.name,
                failure,
                RESEND_SECONDS,
                extra={"action": "undelivered"},
            )
        destination.is_failing = failure is not None

    async def _send_subjects(self, destination: _Destination, subjects: list[str]) -> Receipt:
        async with destination.lock:
            body = [
                self._encode(labels, alert, LIFETIME)
                for subject in subjects
                for labels, alert in destination.alerts.get(subject, {}).items()
            ]
            if not body:
                return Receipt(f"{NO_REQUEST} there is no alert to fire or resolve")
            return await self._post(destination.channel, body)

    def _encode(self, labels: Labels, alert: _Alert, lifetime: timedelta) -> _Json:
        now = self._clock.now()
        state = self._replica.state
        encoded = {
            "labels": dict(sorted(labels)),
            "annotations": self._annotations_of(alert),
            "startsAt": min(alert.starts_at, alert.resolved_at or now).isoformat(),
            "endsAt": (alert.resolved_at or now + lifetime).isoformat(),
        }
        link = link_to(base_url(state, self._replica.status().leader or ""), alert.notice)
        return encoded | {"generatorURL": link} if link else encoded

    def _annotations_of(self, alert: _Alert) -> dict[str, str]:
        state = self._replica.state
        notification = alert.notice
        job = state.jobs.get(notification.job_id)
        inputs = notification, alert.problems, alert.resolved_at, job
        if alert.rendered is None or alert.rendered[0] != inputs:
            if not (job and job.is_auto_paused):
                notification = replace(notification, is_paused=False)
            notification = masked_notification(state, self._record_of, notification)
            texts = _annotations(alert, notification, job_facts(state, notification))
            alert.rendered = inputs, {name: text for name, text in texts.items() if text}
        return alert.rendered[1]

    async def _post(self, channel: Channel, alerts: list[_Json]) -> Receipt:
        return await post_alerts(self._sizes, channel, self._address_of(channel), alerts)
