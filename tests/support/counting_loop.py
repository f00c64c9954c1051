"""An event loop that counts the work of each of its iterations."""

import asyncio
import selectors
import sys
import time

SECONDS_PER_STEP = 0.2e-6
"""A step is a call or a return of a Python or C function; it takes about this long."""


class _Selector(selectors.DefaultSelector):
    idle_seconds = 0.0

    def select(self, timeout=None):
        began = time.monotonic()
        ready = super().select(timeout)
        if timeout != 0:
            self.idle_seconds += time.monotonic() - began
        return ready


class CountingLoop(asyncio.SelectorEventLoop):
    """Within an iteration, its time advances by steps, so time slices do not depend on the machine."""

    def __init__(self) -> None:
        self._waits = _Selector()
        self._steps = 0
        self.longest = 0
        """The most steps in one iteration."""
        super().__init__(self._waits)

    def time(self) -> float:
        return self._steps * SECONDS_PER_STEP + self._waits.idle_seconds

    async def longest_turn(self, work) -> int:
        """Await `work`, and return the most steps that an iteration took meanwhile."""
        await asyncio.sleep(0)
        self.longest = 0
        sys.setprofile(self._count)
        try:
            await work
            await asyncio.sleep(0)
        finally:
            sys.setprofile(None)
        return self.longest

    def _count(self, _frame, _event, _argument) -> None:
        self._steps += 1

    def _run_once(self) -> None:
        before = self._steps
        super()._run_once()
        self.longest = max(self.longest, self._steps - before)
