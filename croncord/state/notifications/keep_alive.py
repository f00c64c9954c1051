# Replicated state: CONTRIBUTING.md says how to change it.
"""Keeps Teams workflows in use. Microsoft can turn one off after 90 days without a trigger."""

from datetime import datetime, timedelta
from typing import Final

from croncord.domain.model import Instant
from croncord.domain.notifications.model import KEEP_ALIVE, Notification
from croncord.domain.runs.record import run_id
from croncord.state.command import LeaderCommand
from croncord.state.notifications.outbox import post
from croncord.state.state import ClusterState, FeatureTable, Outcome

IDLE_MAX: Final = timedelta(weeks=8)
"""After 60 days, Microsoft warns the workflow's owner."""
LAST_USES = FeatureTable("last_channel_uses", Instant)
"""By Teams channel, as of its last check. The delivery history is too short to derive this."""


def needs_check(state: ClusterState, now: datetime) -> bool:
    uses = LAST_USES.of(state)
    return uses.keys() != {*teams_channels(state)} or any(_is_idle(it, now) for it in uses.values())


def teams_channels(state: ClusterState) -> list[str]:
    return sorted(name for name, it in state.channels.items() if it.kind == "teams")


def _is_idle(last_use: datetime, now: datetime) -> bool:
    """Also if the clock was set back by as much."""
    return abs(now - last_use) >= IDLE_MAX


class KeepChannelsAlive(LeaderCommand[None], frozen=True, kw_only=True, tag="KeepChannelsAlive"):
    """Send a message to each Teams channel that is not known to have had a recent one."""

    def apply(self, state: ClusterState) -> Outcome[None]:
        uses = LAST_USES.of(state)
        names = teams_channels(state)
        for name in [it for it in uses if it not in names]:
            del uses[name]
        for name in names:
            uses[name] = _last_use(state, name)
            if _is_idle(uses[name], self.at):
                uses[name] = self.at
                message = Notification(kind="test", at=self.at, reason=KEEP_ALIVE)
                post(state, run_id("cluster", self.at, KEEP_ALIVE, name), name, message, self.at)
        return Outcome()


def _last_use(state: ClusterState, name: str) -> datetime:
    """Count the saving of a channel only at first, because it does not trigger the workflow."""
    known = LAST_USES.of(state).get(name, state.channels[name].updated_at)
    delivered = (
        it.created_at
        for it in state.delivered.values()
        if it.channel == name and it.state == "delivered"
    )
    return max((known, *delivered))
