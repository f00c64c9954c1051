"""Measures, from the consensus thread, how long the event loop has not responded."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

PROBE_SECONDS: Final = 0.5
STEP_SECONDS_MAX: Final = 0.25
"""A longer gap between two measurements means that the whole process was frozen, and counts as this."""


class LoopWatch:
    """Sends the event loop a callback and counts the time until it runs."""

    def __init__(self, call_on_loop: Callable[[Callable[[], None]], object]) -> None:
        self._call_on_loop = call_on_loop
        self.is_enabled = False
        self._is_waiting = False
        self._lag_seconds = 0.0
        self._probed_at = self._measured_at = 0.0

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Do not count the time of work that is known to block the loop. Called on the loop."""
        was_enabled, self.is_enabled = self.is_enabled, False
        try:
            yield
        finally:
            self.is_enabled = was_enabled

    def lag_seconds(self, now: float) -> float:
        """Return how long the pending probe has waited. The consensus thread calls it every tick."""
        step, self._measured_at = min(now - self._measured_at, STEP_SECONDS_MAX), now
        if not self._is_waiting:
            self._lag_seconds = 0.0
            if self.is_enabled and now - self._probed_at >= PROBE_SECONDS:
                self._is_waiting, self._probed_at = True, now
                self._call_on_loop(self._respond)
        elif self.is_enabled:
            self._lag_seconds += step
        return self._lag_seconds

    def _respond(self) -> None:
        self._is_waiting = False
