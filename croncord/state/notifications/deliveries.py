# Replicated state: CONTRIBUTING.md says how to change it.
"""Test notifications, weekly reports and the results of delivery attempts."""

from collections.abc import Sequence
from datetime import datetime

import msgspec

from croncord.domain.model import Instant, Value
from croncord.domain.notifications.incidents import ends_incident, opens_incident
from croncord.domain.notifications.model import (
    INCIDENT_TOOLS,
    PEOPLES_KINDS,
    Delivery,
    DeliveryAttempt,
    Notification,
    NotifySettings,
)
from croncord.domain.notifications.routing import (
    KEPT_FOR,
    NO_REQUEST,
    PROMPT_RETRY,
    TRIES_MIN,
    UNCONFIRMED_DELAYS,
    UNCONFIRMED_MAX,
    next_try,
)
from croncord.domain.runs.record import run_id
from croncord.state.command import AuditText, Command, LeaderCommand, Part
from croncord.state.notifications.incidents import note_received
from croncord.state.notifications.outbox import finish, post
from croncord.state.state import ClusterState, FeatureTable, Outcome, refuse
from croncord.state.tables.notify_tables import NOTIFY_KEY

ATTEMPTS_KEPT = 10
RECENT_KEPT = 60
ERROR_CHARACTERS = 500
_REPORT_CHARACTERS = 20_000


class ChannelErrors(Value, frozen=True, kw_only=True):
    """The failed attempts since a channel last accepted a notification."""

    since: Instant
    count: int = 0
    last: str = ""


CHANNEL_ERRORS = FeatureTable("channel_errors", ChannelErrors)
"""By channel name. The delivery history is too short to derive this."""
RECENT_ATTEMPTS = FeatureTable("recent_attempts", tuple[Instant, ...])
"""By channel name, so that a new leader stays within the service's rate limit."""


def recent_attempts(state: ClusterState, channel: str) -> Sequence[datetime]:
    """Return when the channel last got requests. Without a stored list, some may be missing."""
    if channel in RECENT_ATTEMPTS.of(state):
        return RECENT_ATTEMPTS.of(state)[channel]
    tables = (state.deliveries, state.delivered)
    lanes = (lane for it in tables for lane in (it.alerts(channel), it.routine(channel)))
    times = {attempt.at for lane in lanes for it in lane for attempt in it.attempts}
    return sorted(times)[-RECENT_KEPT:]


class SendReport(LeaderCommand[NotifySettings], frozen=True, kw_only=True, tag="SendReport"):
    """Queue the weekly report, unless it was already sent."""

    due: Instant
    text: str

    def apply(self, state: ClusterState) -> Outcome[NotifySettings]:
        """Queue the weekly report for the configured email channels."""
        rule = state.notify_rule
        if rule.reported_at is None or self.due <= rule.reported_at:
            return refuse("conflict", "the weekly report was already sent or is turned off")
        notification = Notification(
            kind="report", at=self.at, detail=self.text[:_REPORT_CHARACTERS]
        )
        for name in rule.report.channels:
            channel = state.channels.get(name)
            if channel is not None and channel.kind == "email":
                post(
                    state, run_id("cluster", self.due, "report", name), name, notification, self.at
                )
        reported = msgspec.structs.replace(rule, reported_at=self.due)
        state.notify_settings[NOTIFY_KEY] = reported
        return Outcome(reported)


class SendTest(Command[Delivery], frozen=True, kw_only=True, tag="SendTest"):
    """Send a test notification to a channel. Idempotent per `delivery_id`."""

    delivery_id: str
    channel: str

    def apply(self, state: ClusterState) -> Outcome[Delivery]:
        """Queue a test notification; the value is its delivery."""
        if self.channel not in state.channels:
            return refuse("not_found", f"no channel is named {self.channel!r}")
        notification = Notification(kind="test", at=self.at, detail=self.by)
        return Outcome(post(state, self.delivery_id, self.channel, notification, self.at))

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("channel.test", f"channel:{self.channel}")


class DeliveryResult(Part, frozen=True, kw_only=True):
    """The result of one delivery attempt."""

    delivery_id: str
    at: Instant
    error: str = ""
    """Empty on success."""
    reached: bool = False
    """Whether the destination responded, even with an error."""
    more: int = 0
    """The notification's `more` when it was sent. It may have grown since."""
    left: tuple[str, ...] = ()
    """Recipients that still need it after a partial delivery."""
    refused: str = ""
    """Recipients that were permanently rejected, with the reasons."""
    answer: str = ""
    """The destination's response on success."""
    is_unconfirmed: bool = False
    """Whether the failed attempt transmitted a complete email, which may have been delivered."""
    is_unsent: bool = False
    """Whether the channel only got a message that counts it. `answer` says so."""
    channel_saved_at: Instant | None = None
    """With a success, the `updated_at` of the channel to which it was sent."""


class RecordDeliveries(
    LeaderCommand[tuple[str, ...]], frozen=True, kw_only=True, tag="RecordDeliveries"
):
    """Record successful and failed delivery attempts. Finished deliveries do not change."""

    results: tuple[DeliveryResult, ...]
    sent: tuple[str, ...] = ()
    """IDs of the deliveries whose email has been transmitted and awaits confirmation."""

    def apply(self, state: ClusterState) -> Outcome[tuple[str, ...]]:
        """Record delivery results; the value is the IDs of the changed deliveries."""
        changed: list[str] = []
        for delivery_id in self.sent:
            if (sent := state.deliveries.get(delivery_id)) is not None:
                state.deliveries[delivery_id] = msgspec.structs.replace(sent, sent_by=self.by)
        for result in self.results:
            delivery = state.deliveries.get(result.delivery_id)
            if delivery is not None and not _is_for_former_channel(state, delivery, result):
                _record(state, delivery, result, self)
                changed.append(delivery.id)
        return Outcome(tuple(changed))


def _is_for_former_channel(state: ClusterState, delivery: Delivery, result: DeliveryResult) -> bool:
    """Whether the channel was saved meanwhile. A new destination still needs the delivery."""
    return result.channel_saved_at not in (None, state.channels[delivery.channel].updated_at)


def _may_have_arrived(result: DeliveryResult) -> bool:
    return not result.is_unsent and (not result.error or result.is_unconfirmed or bool(result.left))


def _note_time(state: ClusterState, channel: str, result: DeliveryResult) -> None:
    if state.channels[channel].kind not in PEOPLES_KINDS:
        return
    times = recent_attempts(state, channel)
    if not (result.is_unsent and result.at in times[-1:]):  # combined deliveries share a request
        RECENT_ATTEMPTS.of(state)[channel] = (*times, result.at)[-RECENT_KEPT:]


def _count_attempt(state: ClusterState, delivery: Delivery, attempt: DeliveryAttempt) -> None:
    table = CHANNEL_ERRORS.of(state)
    channel = delivery.channel
    notification = delivery.notice
    is_about_incident = opens_incident(notification) or ends_incident(notification)
    if state.channels[channel].kind in INCIDENT_TOOLS and not (attempt.error or is_about_incident):
        return  # it may not have been sent, so it proves nothing
    if attempt.answer.startswith(NO_REQUEST):
        others = (it for it in state.deliveries.alerts(channel) if it.id != delivery.id)
        if any(it.tries for it in others):  # otherwise no retry could end the errors
            return
    known = table.pop(channel, None) or ChannelErrors(since=attempt.at)
    if attempt.error:
        table[channel] = ChannelErrors(since=known.since, count=known.count + 1, last=attempt.error)


def _record(
    state: ClusterState, delivery: Delivery, result: DeliveryResult, command: RecordDeliveries
) -> None:
    """Add an attempt to a delivery, and then finish the delivery or set its next attempt."""
    attempt = DeliveryAttempt(
        at=result.at,
        by=command.by,
        error=result.error[:ERROR_CHARACTERS],
        answer=result.answer[:ERROR_CHARACTERS],
    )
    _count_attempt(state, delivery, attempt)
    if _may_have_arrived(result):  # an incident may be open, and then needs its end
        note_received(state, delivery, command.at)
    _note_time(state, delivery.channel, result)
    refused = "; ".join(filter(None, (delivery.detail, result.refused)))
    tried = msgspec.structs.replace(
        delivery,
        tries=delivery.tries + 1,
        attempts=(*delivery.attempts, attempt)[-ATTEMPTS_KEPT:],
        left=result.left or delivery.left,
        detail=refused[:ERROR_CHARACTERS],
        sent_by="",
        unconfirmed=delivery.unconfirmed + result.is_unconfirmed,
    )
    if result.is_unsent:
        finish(state, delivery, command.at, dropped=attempt.answer)
    elif not result.error:
        _finish_delivered(state, tried, result, command.at)
    elif result.is_unconfirmed:
        _retry_unconfirmed(state, tried, command.at)
    else:
        _retry_failed(state, tried, result, command.at)


def _finish_delivered(
    state: ClusterState, delivery: Delivery, result: DeliveryResult, at: datetime
) -> None:
    finish(state, delivery, at)
    unreported = delivery.notice.more - result.more
    if unreported > 0:
        # More missed runs were merged in during delivery. Report them in a new notification, which
        # itself stands for one of them.
        rest = msgspec.structs.replace(delivery.notice, more=unreported - 1)
        post(state, f"{delivery.id}.{unreported}", delivery.channel, rest, at)


def _retry_unconfirmed(state: ClusterState, delivery: Delivery, at: datetime) -> None:
    """Send an email again, but only a few times, because each copy may have been delivered."""
    if delivery.unconfirmed >= UNCONFIRMED_MAX:
        reason = (
            f"the email was sent {delivery.unconfirmed} times without a confirmation from the SMTP "
            "server; it may have been delivered"
        )
        finish(state, delivery, at, dropped=reason)
        return
    next_at = at + UNCONFIRMED_DELAYS[delivery.unconfirmed - 1]
    state.deliveries[delivery.id] = msgspec.structs.replace(delivery, next_at=next_at)


def _retry_failed(
    state: ClusterState, delivery: Delivery, result: DeliveryResult, at: datetime
) -> None:
    """Set the time of the next attempt, or drop a delivery that has failed for too long."""
    if at - delivery.created_at > KEPT_FOR and delivery.tries >= TRIES_MIN:
        finish(state, delivery, at, dropped="delivery kept failing for 24 hours")
        return
    if not result.reached:
        # The leader backs off the whole channel. A per-delivery delay would let later ones overtake
        # this one.
        next_at = at
    else:
        next_at = next_try(at, delivery.tries, reached=result.reached)
    next_at = min(next_at, at + PROMPT_RETRY)
    state.deliveries[delivery.id] = msgspec.structs.replace(delivery, next_at=next_at)
