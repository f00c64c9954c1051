# Replicated state: CONTRIBUTING.md says how to change it.
"""Notification commands."""

from typing import Annotated

from croncord.domain.feature_level import since
from croncord.domain.model import Instant
from croncord.domain.notifications.model import Channel, NotifySettings
from croncord.state.command import Command, LeaderCommand, Part


class PutChannel(Command, frozen=True, kw_only=True, tag="PutChannel"):
    """Create or replace a channel."""

    channel: Channel


class DeleteChannel(Command, frozen=True, kw_only=True, tag="DeleteChannel"):
    """Delete a channel. Rejected while a job or the notification settings use it."""

    name: str


class SetNotifySettings(Command, frozen=True, kw_only=True, tag="SetNotifySettings"):
    """Replace the cluster's notification settings."""

    settings: NotifySettings


class SetPublicUrl(Command, frozen=True, kw_only=True, tag="SetPublicUrl"):
    """Set the cluster's public URL without changing other settings."""

    needs_level = 2

    url: str


class SendTest(Command, frozen=True, kw_only=True, tag="SendTest"):
    """Send a test notification to a channel. Idempotent per `delivery_id`."""

    delivery_id: str
    channel: str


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


class RaiseAlarms(LeaderCommand, frozen=True, kw_only=True, tag="RaiseAlarms"):
    """Raise time-based alerts. Entries whose condition no longer holds are ignored."""

    late: tuple[str, ...] = ()
    """IDs of jobs that have not succeeded within their expected interval."""
    too_long: tuple[str, ...] = ()
    """IDs of runs that exceed their job's duration threshold."""
    deadlines: Annotated[tuple[Deadline, ...], since(2)] = ()
    """Deadlines that active runs have missed or will probably miss."""
    unusual: Annotated[tuple[UnusualRun, ...], since(2)] = ()
    missed_deadlines: Annotated[tuple[MissedDeadline, ...], since(4)] = ()
    ends_delay_alert: Annotated[bool, since(4)] = False


class SendReport(LeaderCommand, frozen=True, kw_only=True, tag="SendReport"):
    """Queue the weekly report, unless it was already sent."""

    needs_level = 2

    due: Instant
    text: str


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
    left: Annotated[tuple[str, ...], since(2)] = ()
    """Recipients that still need it after a partial delivery."""
    refused: Annotated[str, since(2)] = ""
    """Recipients that were permanently rejected, with the reasons."""
    answer: Annotated[str, since(2)] = ""
    """The destination's response on success."""
    is_unconfirmed: Annotated[bool, since(4)] = False
    """Whether the failed attempt transmitted a complete email, which may have been delivered."""


class RecordDeliveries(LeaderCommand, frozen=True, kw_only=True, tag="RecordDeliveries"):
    """Record successful and failed delivery attempts. Finished deliveries do not change."""

    results: tuple[DeliveryResult, ...]
    sent: Annotated[tuple[str, ...], since(4)] = ()
    """IDs of the deliveries whose email has been transmitted and awaits confirmation."""
