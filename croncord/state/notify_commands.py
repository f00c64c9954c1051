# Replicated state: CONTRIBUTING.md says how to change it.
"""The commands about notifications. `croncord.state.commands` puts them among all others."""

from typing import Annotated

from croncord.domain.feature_level import since
from croncord.domain.model import Instant
from croncord.domain.notifications.model import Channel, NotifySettings
from croncord.state.command import Command, LeaderCommand, Part


class PutChannel(Command, frozen=True, kw_only=True, tag="PutChannel"):
    """Create a channel, or replace it."""

    channel: Channel


class DeleteChannel(Command, frozen=True, kw_only=True, tag="DeleteChannel"):
    """Remove a channel; refused while a job or the settings name it."""

    name: str


class SetNotifySettings(Command, frozen=True, kw_only=True, tag="SetNotifySettings"):
    """Replace the cluster's own settings for notifications."""

    settings: NotifySettings


class SetPublicUrl(Command, frozen=True, kw_only=True, tag="SetPublicUrl"):
    """Say where people reach the cluster; the other settings stay as they are."""

    needs_level = 2

    url: str


class SendTest(Command, frozen=True, kw_only=True, tag="SendTest"):
    """Send a notice to a channel to see whether it arrives. The same id twice sends one."""

    delivery_id: str
    channel: str


class Deadline(Part, frozen=True, kw_only=True):
    """By when an open run must have ended."""

    run_id: str
    at: Instant
    detail: str = ""
    """Why it will hardly be kept, before that time."""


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
    """How a run is far from what is usual for its job."""

    run_id: str
    text: str


class RaiseAlarms(LeaderCommand, frozen=True, kw_only=True, tag="RaiseAlarms"):
    """Tell of what only the passing of time makes true; refused for what is not true (any more)."""

    late: tuple[str, ...] = ()
    """Ids of jobs without a success for longer than they say."""
    too_long: tuple[str, ...] = ()
    """Ids of runs that go on for longer than their jobs say."""
    deadlines: Annotated[tuple[Deadline, ...], since(2)] = ()
    """Of runs that will hardly end, or did not end, in time."""
    unusual: Annotated[tuple[UnusualRun, ...], since(2)] = ()
    missed_deadlines: Annotated[tuple[MissedDeadline, ...], since(4)] = ()
    ends_delay_alert: Annotated[bool, since(4)] = False


class SendReport(LeaderCommand, frozen=True, kw_only=True, tag="SendReport"):
    """Put the weekly report on its way; one that was sent is not sent again."""

    needs_level = 2

    due: Instant
    text: str


class DeliveryResult(Part, frozen=True, kw_only=True):
    """How an attempt to hand a notice over ended."""

    delivery_id: str
    at: Instant
    error: str = ""
    """Empty: the channel took it."""
    reached: bool = False
    """Whether something answered, if only to refuse."""
    more: int = 0
    """The notice's `more` as it was handed over; it may have grown since."""
    left: Annotated[tuple[str, ...], since(2)] = ()
    """Who of several receivers is still to get it, when others took it."""
    refused: Annotated[str, since(2)] = ""
    """Who of them will not get it, and why."""
    answer: Annotated[str, since(2)] = ""
    """What the channel said when it took it."""
    is_unconfirmed: Annotated[bool, since(4)] = False
    """Whether the failed attempt transmitted a complete email, which may have been delivered."""


class RecordDeliveries(LeaderCommand, frozen=True, kw_only=True, tag="RecordDeliveries"):
    """Confirm what was delivered, note what was not. What was confirmed already stays so."""

    results: tuple[DeliveryResult, ...]
    sent: Annotated[tuple[str, ...], since(4)] = ()
    """IDs of the deliveries whose email has been transmitted and awaits confirmation."""
