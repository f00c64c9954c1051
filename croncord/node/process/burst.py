"""Bursts: runs that are due together all start before any logs or results are handled.

That work would take CPU time from the remaining starts. Waiting loses nothing, because each shim
stores both in its directory.
"""

import asyncio
import time
from typing import Final

TOGETHER_SECONDS: Final = 0.05
"""Scripts due within this time of each other form one burst."""
PATIENCE_SECONDS: Final = 4.0
"""How long after their due time the started scripts wait for the others."""


class Burst:
    """The scripts that are due at one instant of this host's monotonic clock."""

    def __init__(self, instant: float) -> None:
        self._instant = instant
        self._unstarted = 0
        self._released = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None

    def joined_by(self, instant: float) -> "Burst":
        """Add a script and return its burst: this one or a new one."""
        is_open = not self._released.is_set() and abs(instant - self._instant) < TOGETHER_SECONDS
        if not is_open:
            return Burst(instant).joined_by(instant)
        self._unstarted += 1
        return self

    def note_start(self) -> None:
        """Record that one script has started or never will."""
        self._unstarted -= 1
        if not self._unstarted:
            self._released.set()
            if self._timer is not None:
                self._timer.cancel()
        elif self._timer is None:
            seconds = max(0.0, self._instant - time.monotonic()) + PATIENCE_SECONDS
            self._timer = asyncio.get_running_loop().call_later(seconds, self._released.set)

    async def all_started(self) -> None:
        """Wait until all have started or the wait times out; return at once before the due time."""
        if time.monotonic() >= self._instant:
            await self._released.wait()
