"""Syncs active alerts to Prometheus Alertmanager. See "Alertmanager" in DESIGN.md."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import chain
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from croncord.clock import Clock
from croncord.clock.pacing import paced
from croncord.domain.notifications.model import Channel, Delivery, Kind, Notification
from croncord.domain.notifications.routing import channels_of
from croncord.domain.notifications.text import circumstances, headline, link_to, output
from croncord.domain.runs.record import Run
from croncord.errors import CronCordError
from croncord.features.notifications.alerts.active import (
    Labels,
    cluster_alerts,
    is_one_off,
    job_alerts,
    jobs_with_alerts,
    labels_of,
)
from croncord.features.notifications.channels.chats import Address
from croncord.features.notifications.channels.context import base_url, job_facts
from croncord.features.notifications.channels.webhook import DeliveryError, Receipt, post_json
from croncord.service.problems.masking import masked_notification
from croncord.state.adoptions.alerts import notified_job
from croncord.state.port import Replica
from croncord.state.state import ClusterState

log = logging.getLogger(__name__)

RESEND_SECONDS: Final = 30.0
LIFETIME: Final = timedelta(minutes=15)
"""An alert that is not sent again ends after this time. It outlasts a restart of the whole cluster."""
ONE_OFF_LIFETIME: Final = timedelta(minutes=5)
"""Longer than a route's usual `group_wait`, within which a resolved alert notifies no receiver."""
RESEND_RESOLVED_FOR: Final = timedelta(minutes=5)
_PATH: Final = "/api/v2/alerts"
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
        active: Mapping[Labels, Notification],
        recent: Mapping[Labels, Notification],
        now: datetime,
    ) -> None:
        """Fire the active alerts and resolve the others. `recent` has more detailed descriptions."""
        alerts = self.alerts.pop(subject, {})
        for labels, basic in active.items():
            known = alerts.get(labels)
            # The state has the nodes that are still down, and the first notification has them all.
            newer = basic if basic.outage or basic.cluster_problem else recent.get(labels)
            if known is None or known.resolved_at is not None:
                notification = newer or basic
                alerts[labels] = _Alert(notification, starts_at=notification.at)
            else:
                known.notice = newer or known.notice
        for labels in alerts.keys() - active.keys():
            resolved_at = alerts[labels].resolved_at = alerts[labels].resolved_at or now
            if abs(now - resolved_at) > RESEND_RESOLVED_FOR:
                del alerts[labels]
        if alerts:
            self.alerts[subject] = alerts


class Alertmanagers:
    """Runs on every node, so that a new leader knows what to resolve. Only the leader resends."""

    def __init__(
        self,
        *,
        replica: Replica,
        clock: Clock,
        address_of: Callable[[Channel], Address],
        record_of: Callable[[str], Run | None],
    ) -> None:
        self._replica = replica
        self._clock = clock
        self._address_of = address_of
        self._record_of = record_of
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
            subject, self._no_quorum = _QUORUM, notification if labels else None
        self._find_destinations()
        destination = self._destination(channel)
        if notification.kind == "recovery" and subject not in destination.alerts:
            # The alert may have been sent before this node started.
            possible = (replace(notification, kind="failure"), replace(notification, kind="late"))
            destination.alerts[subject] = {
                labels_of(state, it): _Alert(notification, starts_at=notification.at)
                for it in possible
            }
        if notification.kind in _RESOLVES:  # as above
            alerts = destination.alerts.setdefault(subject, {})
            alert_labels = labels_of(
                state, replace(notification, kind=_RESOLVES[notification.kind])
            )
            alerts.setdefault(alert_labels, _Alert(notification, starts_at=notification.at))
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
        recent = {labels_of(state, it.notice): it.notice async for it in paced(history)}
        known = chain.from_iterable(it.alerts for it in self._destinations.values())
        async for subject in paced({_CLUSTER, _QUORUM, *jobs_with_alerts(state), *known}):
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

    def _active(self, subject: str, now: datetime) -> tuple[Iterable[str], Iterable[Notification]]:
        """Return the names of a subject's channels, and its active alerts."""
        state = self._replica.state
        if subject == _QUORUM:
            return state.notify_rule.channels, [self._no_quorum] if self._no_quorum else []
        if subject == _CLUSTER:
            return state.notify_rule.channels, cluster_alerts(state, now)
        if (job := notified_job(state, subject)) is None:
            return (), ()
        return channels_of(job, state.notify_rule), job_alerts(state, job, now)

    def _update(self, subject: str, recent: Mapping[Labels, Notification]) -> None:
        state, now = self._replica.state, self._clock.now()
        names, notifications = self._active(subject, now)
        active = {labels_of(state, notification): notification for notification in notifications}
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
        name = destination.channel.name
        try:
            for start in range(0, len(subjects), _SUBJECTS_PER_REQUEST):
                batch = subjects[start : start + _SUBJECTS_PER_REQUEST]
                await self._send_subjects(destination, batch)
        except DeliveryError as error:
            if not destination.is_failing:
                log.warning(
                    "could not resend the active alerts to %s: %s; retrying every %d s",
                    name,
                    error,
                    RESEND_SECONDS,
                    extra={"action": "undelivered"},
                )
            destination.is_failing = True
        else:
            destination.is_failing = False

    async def _send_subjects(self, destination: _Destination, subjects: list[str]) -> Receipt:
        async with destination.lock:
            body = [
                self._encode(labels, alert, LIFETIME)
                for subject in subjects
                for labels, alert in destination.alerts.get(subject, {}).items()
            ]
            if not body:
                return Receipt("not sent: there is no alert to fire or resolve")
            return await self._post(destination.channel, body)

    def _encode(self, labels: Labels, alert: _Alert, lifetime: timedelta) -> _Json:
        now = self._clock.now()
        notification = masked_notification(self._replica.state, self._record_of, alert.notice)
        facts = job_facts(self._replica.state, notification)
        annotations = {
            "summary": headline(notification, facts),
            "description": "\n".join(circumstances(notification, facts)),
            "logs": output(notification),
        }
        encoded = {
            "labels": dict(sorted(labels)),
            "annotations": {name: text for name, text in annotations.items() if text},
            "startsAt": min(alert.starts_at, alert.resolved_at or now).isoformat(),
            "endsAt": (alert.resolved_at or now + lifetime).isoformat(),
        }
        link = link_to(
            base_url(self._replica.state, self._replica.status().leader or ""), notification
        )
        return encoded | {"generatorURL": link} if link else encoded

    async def _post(self, channel: Channel, alerts: list[_Json]) -> Receipt:
        """Post alerts.

        Only an empty response confirms them, since a proxy's login page has a body.
        """
        address = self._address_of(channel)
        parts = urlsplit(address.url)
        return await post_json(
            parts._replace(path=parts.path.rstrip("/").removesuffix(_PATH) + _PATH).geturl(),
            alerts,
            headers={"Authorization": f"Bearer {address.key}"} if address.key else {},
            taken=lambda answer: None if answer.said.strip() else "",
            secrets=(address.key, parts.password or ""),
        )
