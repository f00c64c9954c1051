"""Runs that are due at once: all are started before output and result of any is seen to.

That work would take the processors from the starts that are still to come. Nothing is lost by waiting: a
shim keeps both in its directory.
"""

import asyncio
import time
from typing import Final

TOGETHER_SECONDS: Final = 0.05
"""Scripts whose instants are closer than that are due at once."""
PATIENCE_SECONDS: Final = 4.0
"""So long after their instant those that run wait for those that do not."""


class Crowd:
    """Scripts that are due at one instant, on this machine's monotonic clock."""

    def __init__(self, instant: float) -> None:
        self._instant = instant
        self._unstarted = 0
        self._dispersed = asyncio.Event()
        self._patience: asyncio.TimerHandle | None = None

    def joined_by(self, instant: float) -> "Crowd":
        """Return the crowd that a further script belongs to: this one, or a new one."""
        is_open = not self._dispersed.is_set() and abs(instant - self._instant) < TOGETHER_SECONDS
        if not is_open:
            return Crowd(instant).joined_by(instant)
        self._unstarted += 1
        return self

    def note_start(self) -> None:
        """Note that one of them was started, or never will be."""
        self._unstarted -= 1
        if not self._unstarted:
            self._dispersed.set()
            if self._patience is not None:
                self._patience.cancel()
        elif self._patience is None:
            seconds = max(0.0, self._instant - time.monotonic()) + PATIENCE_SECONDS
            self._patience = asyncio.get_running_loop().call_later(seconds, self._dispersed.set)

    async def all_started(self) -> None:
        """Return when all were started, or were waited for long enough; at once before the instant."""
        if time.monotonic() >= self._instant:
            await self._dispersed.wait()
