"""Cluster heartbeat: the leader periodically calls a URL for external monitoring.

Only a leader with a quorum calls it, so missing heartbeats mean that scheduling has stopped.
"""

import logging
from collections.abc import Awaitable, Callable

from croncord.clock import Clock
from croncord.features.notifications.channels.webhook import DeliveryError
from croncord.state.port import Replica
from croncord.state.state import ClusterState

log = logging.getLogger(__name__)

LOOK_SECONDS = 1.0


class Heartbeat:
    """Runs on every node, but sends heartbeats only on the leader."""

    def __init__(
        self, *, replica: Replica, clock: Clock, beat: Callable[[ClusterState], Awaitable[None]]
    ) -> None:
        self._replica = replica
        self._clock = clock
        self._beat = beat
        self._next_at = 0.0
        self._last_error = ""

    async def run(self) -> None:
        """Send heartbeats until cancelled."""
        while True:
            state, status = self._replica.state, self._replica.status()
            settings = state.notify_rule.heartbeat
            leads = status.role == "leader" and status.has_quorum
            if settings.shown and leads and self._clock.monotonic() >= self._next_at:
                self._next_at = self._clock.monotonic() + settings.every_seconds
                await self._call(state)
            await self._clock.sleep(LOOK_SECONDS)

    async def _call(self, state: ClusterState) -> None:
        """Send one heartbeat without retrying, and log only if the error status changes."""
        error = ""
        try:
            await self._beat(state)
        except DeliveryError as failure:
            error = str(failure)
        if error != self._last_error:
            log.warning(
                "the cluster heartbeat %s",
                f"is failing: {error}" if error else "is working again",
                extra={"action": "heartbeat"},
            )
        self._last_error = error
