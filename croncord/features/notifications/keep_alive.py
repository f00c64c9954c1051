"""The leader's check for Teams channels that have been idle for long."""

import logging

from croncord.clock import Clock, to_milliseconds
from croncord.errors import CronCordError
from croncord.state.leader_task import LeaderTask
from croncord.state.notifications.keep_alive import KeepChannelsAlive, needs_check, teams_channels
from croncord.state.port import Replica, ReplicaStatus

log = logging.getLogger(__name__)


class KeepAlive(LeaderTask):
    interval_seconds = 60.0

    def __init__(self, *, name: str, replica: Replica, clock: Clock) -> None:
        super().__init__(replica, clock)
        self._by = f"node:{name}"

    def is_idle(self) -> bool:
        return not teams_channels(self._replica.state)

    async def step(self, status: ReplicaStatus) -> None:
        state = self._replica.state
        now = to_milliseconds(self._clock.now())
        if needs_check(state, now):
            await self._replica.propose(KeepChannelsAlive(at=now, by=self._by, term=status.term))

    def log_failure(self, error: CronCordError) -> None:
        log.warning("could not check for idle Teams channels: %s", error)
