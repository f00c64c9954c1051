"""The daemon log level: from the settings, or a runtime override in the replicated state."""

import asyncio
import logging
from contextlib import suppress
from datetime import datetime
from typing import Final

from croncord.clock import Clock
from croncord.state.port import ReplicatedState

log = logging.getLogger(__name__)

LOOK_SECONDS: Final = 60.0
"""Maximum time between expiry checks, because the clock may be adjusted."""


class LogLevelControl:
    """Sets the level of the root logger from the settings and the runtime override."""

    def __init__(self, settings_level: str, clock: Clock) -> None:
        """Start with the configured level, which must already be in effect."""
        self._settings_level = settings_level
        self._clock = clock
        self._current_level = settings_level
        self._changed = asyncio.Event()
        self._expiry: tuple[datetime, float] | None = None
        """The override's expiry in wall time, and in monotonic time in case the clock is set."""

    def set_configured_level(self, level: str) -> None:
        """Record a level that reloaded settings have applied. An override takes precedence."""
        self._settings_level = self._current_level = level
        self._changed.set()

    async def follow(self, name: str, replica: ReplicatedState) -> None:
        """Apply this node's runtime overrides until they expire; cancel to stop."""
        stop = replica.subscribe(lambda *_applied: self._on_applied(name, replica))
        try:
            while True:
                self._changed.clear()
                left = self._apply(name, replica)
                with suppress(TimeoutError):
                    async with asyncio.timeout(left):
                        await self._changed.wait()
        finally:
            stop()

    def _on_applied(self, name: str, replica: ReplicatedState) -> None:
        node = replica.state.nodes.get(name)
        if node is not None and (node.log_level or self._current_level != self._settings_level):
            self._changed.set()

    def _apply(self, name: str, replica: ReplicatedState) -> float | None:
        """Apply the current level, and return the seconds until the next check."""
        node = replica.state.nodes.get(name)
        until = node.log_level_until if node else None
        left = None if until is None else self._seconds_until(until)
        over = left is not None and left <= 0
        state = "" if node is None or over else node.log_level
        level = state or self._settings_level
        if level != self._current_level:
            self._current_level = level
            logging.getLogger().setLevel(level.upper())
            why = "set at runtime" if state else "from the configuration"
            log.log(
                max(logging.INFO, logging.getLogger().level), "the log level is %s (%s)", level, why
            )
        if not state or left is None:
            return None
        return min(LOOK_SECONDS, left)

    def _seconds_until(self, until: datetime) -> float:
        seconds = (until - self._clock.now()).total_seconds()
        now = self._clock.monotonic()
        if self._expiry is None or self._expiry[0] != until:
            self._expiry = (until, now + seconds)
        return min(seconds, self._expiry[1] - now)
