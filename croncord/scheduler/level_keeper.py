"""Automatic increase of the cluster feature level once all nodes support the next one."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from croncord.clock import Clock, to_milliseconds
from croncord.errors import CronCordError
from croncord.state.cluster.feature_level import RaiseLevel, next_level
from croncord.state.cluster.nodes import PutNode, RemoveNode
from croncord.state.command import Command
from croncord.state.port import Replica, nothing_to_wait_for
from croncord.state.saved_views import PutView
from croncord.state.state import Outcome

log = logging.getLogger(__name__)

RETRY_SECONDS = 1.0
_RELEVANT_COMMANDS = (PutNode, PutView, RaiseLevel, RemoveNode)
"""Commands after which the feature level may rise."""


class LevelKeeper:
    """Loop that runs on each member; only the leader raises the feature level."""

    def __init__(
        self,
        *,
        name: str,
        replica: Replica,
        clock: Clock,
        before_rise: Callable[[], Awaitable[None]] = nothing_to_wait_for,
    ) -> None:
        """Every member calls `before_rise`."""
        self._before_rise = before_rise
        self._name = name
        self._replica = replica
        self._clock = clock
        self._wakeup = asyncio.Event()

    async def run(self) -> None:
        """Recheck whenever members, feature level or leader may have changed, until cancelled."""
        unsubscribe = self._replica.subscribe(self._on_applied)
        unwatch = self._replica.on_status_change(lambda _status: self._wakeup.set())
        self._wakeup.set()
        try:
            while True:
                await self._wakeup.wait()
                self._wakeup.clear()
                try:
                    await self._act()
                except CronCordError as error:
                    log.info("could not raise the cluster feature level: %s", error.message)
                    await self._clock.sleep(RETRY_SECONDS)
                    self._wakeup.set()
        finally:
            unsubscribe()
            unwatch()

    def _on_applied(self, _index: int, command: Command, _outcome: Outcome) -> None:
        if isinstance(command, _RELEVANT_COMMANDS):
            self._wakeup.set()

    async def _act(self) -> None:
        state = self._replica.state
        status = self._replica.status()
        level = next_level(state)
        are_all_known = state.nodes.keys() >= set(status.members)
        if level <= state.level or not are_all_known or not status.has_quorum:
            return
        await self._before_rise()
        if status.role == "leader":
            now = to_milliseconds(self._clock.now())
            await self._replica.propose(
                RaiseLevel(at=now, by=f"node:{self._name}", term=status.term, level=level)
            )
            log.info("the cluster feature level is now %d", self._replica.state.level)
