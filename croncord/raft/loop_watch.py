"""Measures, from the consensus thread, how long the event loop has not responded."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from croncord.clock import Clock, sleep_in_step

BEAT_SECONDS: Final = 0.5
STEP_SECONDS_MAX: Final = 0.25
"""A longer gap between two measurements means that the whole process was frozen, and counts as this."""


class LoopWatch:
    """Counts the time by which a timer of the event loop is late."""

    def __init__(self) -> None:
        self._is_enabled = False
        self._beats = self._seen_beats = 0
        self._silent_seconds = 0.0
        self._measured_at = 0.0

    async def run(self, clock: Clock) -> None:
        """Show that the event loop responds, until cancelled. Nothing counts before or after."""
        self._is_enabled = True
        try:
            while True:
                self._beats += 1
                await sleep_in_step(clock, BEAT_SECONDS)
        finally:
            self._is_enabled = False

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Do not count the time of work that is known to block the loop. Called on the loop."""
        was_enabled, self._is_enabled = self._is_enabled, False
        try:
            yield
        finally:
            self._is_enabled = was_enabled

    def lag_seconds(self, now: float) -> float:
        """Return how long the next beat is overdue. The consensus thread calls it every tick."""
        step, self._measured_at = min(now - self._measured_at, STEP_SECONDS_MAX), now
        beats = self._beats
        if beats != self._seen_beats:
            self._seen_beats = beats
            self._silent_seconds = 0.0
        elif self._is_enabled:
            self._silent_seconds += step
        return max(0.0, self._silent_seconds - BEAT_SECONDS)
