"""Dead man's switch: the leader periodically calls a URL for external monitoring.

Only a leader with a quorum calls it, so missing pings mean that scheduling has stopped.
"""

import logging
from collections.abc import Awaitable, Callable

from croncord.clock import Clock
from croncord.errors import CronCordError
from croncord.features.notifications.channels.webhook import DeliveryError
from croncord.state.leader_task import LeaderTask
from croncord.state.port import Replica, ReplicaStatus
from croncord.state.state import ClusterState

log = logging.getLogger(__name__)


class Heartbeat(LeaderTask):
    interval_seconds = 1.0
    needs_quorum = True

    def __init__(
        self, *, replica: Replica, clock: Clock, beat: Callable[[ClusterState], Awaitable[None]]
    ) -> None:
        super().__init__(replica, clock)
        self._beat = beat
        self._next_at = 0.0
        self._last_error = ""

    def log_failure(self, error: CronCordError) -> None:
        log.warning(
            "the ping of the dead man's switch is failing: %s", error, extra={"action": "heartbeat"}
        )

    def is_idle(self) -> bool:
        return not self._replica.state.notify_rule.heartbeat.shown

    async def step(self, _status: ReplicaStatus) -> None:
        state = self._replica.state
        settings = state.notify_rule.heartbeat
        if settings.shown and self._clock.monotonic() >= self._next_at:
            self._next_at = self._clock.monotonic() + settings.every_seconds
            await self._call(state)

    async def _call(self, state: ClusterState) -> None:
        """Send one ping without retrying, and log only if the error status changes."""
        error = ""
        try:
            await self._beat(state)
        except DeliveryError as failure:
            error = str(failure)
        if error != self._last_error:
            log.warning(
                "the ping of the dead man's switch %s",
                f"is failing: {error}" if error else "is working again",
                extra={"action": "heartbeat"},
            )
        self._last_error = error
