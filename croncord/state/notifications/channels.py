# Replicated state: CONTRIBUTING.md says how to change it.
"""Notification channels and settings. Channel URLs arrive already encrypted."""

import msgspec

from croncord.domain.model import join_names
from croncord.domain.notifications.model import Channel, NotifySettings
from croncord.domain.notifications.routing import style_of
from croncord.state.command import AuditText, Command
from croncord.state.notifications.alerts import unknown_channel
from croncord.state.notifications.deliveries import CHANNEL_ERRORS, RECENT_ATTEMPTS
from croncord.state.notifications.incidents import forget_alerted
from croncord.state.notifications.outbox import ALERTED, INCIDENTS, finish
from croncord.state.notifications.reports import REPORTED
from croncord.state.state import ClusterState, Outcome, refuse
from croncord.state.tables.notify_tables import NOTIFY_KEY

CHANNELS_MAX = 200


def _destination(channel: Channel) -> tuple[object, ...]:
    return channel.kind, channel.sealed, channel.to, channel.command, channel.chat


def forget_announcements(state: ClusterState, channel: str) -> None:
    """Let the leader announce the open problems again, as after a mute. Their ends stay owed."""
    rows = REPORTED.of(state)
    for key, row in [*rows.items()]:
        is_heard = row.heard in ("open", "unstable") and row.delivery not in state.deliveries
        if is_heard and key.startswith(f"{channel}/"):
            rows[key] = msgspec.structs.replace(row, heard="open", is_quiet=True)


def _hand_over_to_events(state: ClusterState, channel: str) -> None:
    """Forget the rows of the problems that the channel is about to get as events, with their ends."""
    table = REPORTED.of(state)
    for key, row in [*table.items()]:
        if key.startswith(f"{channel}/") and not (row.is_quiet or row.problem.ended_at):
            del table[key]


class PutChannel(Command[Channel], frozen=True, kw_only=True, tag="PutChannel"):
    """Create or replace a channel."""

    channel: Channel

    def apply(self, state: ClusterState) -> Outcome[Channel]:
        """Create or replace a channel. Queued deliveries go to the new destination."""
        name = self.channel.name
        if name not in state.channels and len(state.channels) >= CHANNELS_MAX:
            return refuse(
                "conflict", f"the limit of {CHANNELS_MAX} channels is reached; delete one first"
            )
        if name in state.channels:
            self._follow_edit(state, state.channels[name])
        state.channels[name] = self.channel
        return Outcome(self.channel)

    def _follow_edit(self, state: ClusterState, old: Channel) -> None:
        has_moved = _destination(old) != _destination(self.channel)
        if has_moved or style_of(old) != style_of(self.channel):
            forget_alerted(state, old.name)
        if style_of(self.channel) == "events":
            _hand_over_to_events(state, old.name)
        elif has_moved:
            forget_announcements(state, old.name)
            # The leader would take the events that the old destination got as announcements.
            incidents = INCIDENTS.of(state)
            for key in [it for it in incidents if it.startswith(f"{old.name}/")]:
                del incidents[key]

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText(
            "channel.put",
            f"channel:{self.channel.name}",
            f"{self.channel.kind} {self.channel.shown}",
        )


class DeleteChannel(Command[Channel], frozen=True, kw_only=True, tag="DeleteChannel"):
    """Delete a channel. Rejected while a job or the notification settings use it."""

    name: str

    def apply(self, state: ClusterState) -> Outcome[Channel]:
        """Delete an unused channel and drop its queued deliveries."""
        channel = state.channels.get(self.name)
        if channel is None:
            return refuse("not_found", f"no channel is named {self.name!r}")
        rule = state.notify_rule
        routed = (name for route in rule.routes for name in route.channels)
        if self.name in (*rule.channels, *routed, *rule.report.channels):
            return refuse(
                "conflict",
                "the notification settings use this channel; remove the channel from those settings first",
            )
        jobs = state.jobs.values()
        users = [job.name for job in jobs if self.name in job.spec.notify.channels]
        if users:
            return refuse("conflict", f"the channel is used by {join_names(users)}")
        del state.channels[self.name]
        CHANNEL_ERRORS.of(state).pop(self.name, None)
        RECENT_ATTEMPTS.of(state).pop(self.name, None)
        for table in (INCIDENTS.of(state), ALERTED.of(state), REPORTED.of(state)):
            for key in [it for it in table if it.startswith(f"{self.name}/")]:
                del table[key]
        for delivery in [*state.deliveries.values()]:
            if delivery.channel == self.name:
                finish(state, delivery, self.at, dropped="its channel was deleted")
        return Outcome(channel)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("channel.delete", f"channel:{self.name}")


class SetNotifySettings(
    Command[NotifySettings], frozen=True, kw_only=True, tag="SetNotifySettings"
):
    """Replace the cluster's notification settings."""

    settings: NotifySettings

    def apply(self, state: ClusterState) -> Outcome[NotifySettings]:
        if unknown := unknown_channel(state, self.settings.channels):
            return refuse("invalid", f"no channel is named {unknown!r}", "channels")
        for route in self.settings.routes:
            if unknown := unknown_channel(state, route.channels):
                return refuse("invalid", f"no channel is named {unknown!r}", "routes")
        if unknown := unknown_channel(state, self.settings.report.channels):
            return refuse("invalid", f"no channel is named {unknown!r}", "report.channels")
        settings = self.settings
        before = state.notify_rule
        since = before.reported_at if before.report.channels else self.at
        reported_at = since if settings.report.channels else None
        settings = msgspec.structs.replace(settings, reported_at=reported_at)
        state.notify_settings[NOTIFY_KEY] = settings
        return Outcome(settings)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        settings = self.settings
        channels = ", ".join(settings.channels)
        host = settings.smtp.host
        parts = [f"default channels {channels or 'none'}; SMTP server {host or 'none'}"]
        if (oauth := settings.smtp.oauth) is not None:
            parts.append(f"SMTP OAuth client {oauth.client_id} at {oauth.token_url}")
        parts.append(f"heartbeat {settings.heartbeat.shown or 'none'}")
        if settings.report.channels:
            parts.append(f"weekly report to {', '.join(settings.report.channels)}")
        return AuditText("notify.settings", "cluster", "; ".join(parts))


class SetPublicUrl(Command[str], frozen=True, kw_only=True, tag="SetPublicUrl"):
    """Set the cluster's public URL without changing other settings."""

    url: str

    def apply(self, state: ClusterState) -> Outcome[str]:
        state.notify_settings[NOTIFY_KEY] = msgspec.structs.replace(
            state.notify_rule, public_url=self.url
        )
        return Outcome(self.url)

    def audit(self, state: ClusterState, outcome: Outcome) -> AuditText:
        return AuditText("cluster.public-url", "cluster", self.url or "none")
