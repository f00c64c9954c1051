"""Skipping idle time, which would cost hours of heartbeats for each simulated week.

The calendar moves on, and every sleep counts the skipped time. Only the monotonic clocks with which
nodes watch each other stand still, as if all hosts were suspended together.
"""

import asyncio

from tests.simulation.cluster.machine import SkewedClock

_SHORT_SECONDS = 1.0
"""Such a sleep ends before the next skip anyway."""
_IN_FLIGHT_SECONDS = 0.055
"""Longer than a message takes. One that crossed a skip would look like a wrong clock."""


class Calendar:
    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._skipped = 0.0
        self._sleeps: dict[asyncio.Future, tuple[float, asyncio.TimerHandle]] = {}

    def time(self) -> float:
        return self._loop.time() + self._skipped

    async def skip_to(self, time: float) -> None:
        while (idle := self._loop.idle_seconds()) < _IN_FLIGHT_SECONDS and self.time() < time:
            await asyncio.sleep(idle + 1e-6)
        self._skipped += max(0.0, time - self.time())
        for end, (until, timer) in list(self._sleeps.items()):
            timer.cancel()
            self._set_timer(end, until)

    async def sleep(self, seconds: float) -> None:
        if seconds <= _SHORT_SECONDS:
            await asyncio.sleep(max(0.0, seconds))
            return
        end = self._loop.create_future()
        self._set_timer(end, self.time() + seconds)
        try:
            await end
        finally:
            self._sleeps.pop(end)[1].cancel()

    def _set_timer(self, end: asyncio.Future, until: float) -> None:
        # The margin covers the rounding of large times, which would wake a sleeper too early.
        seconds = max(0.0, until - self.time()) + 1e-6
        timer = self._loop.call_later(seconds, lambda: end.done() or end.set_result(None))
        self._sleeps[end] = until, timer


class SuspendedClock(SkewedClock):
    """For scheduling, running and the reports of nodes."""

    def __init__(self, machine) -> None:
        super().__init__(machine)
        calendar = machine._world.calendar
        self.boottime, self.sleep = calendar.time, calendar.sleep


class CalendarClock:
    """For the services and notifications, to which all of the time has passed."""

    def __init__(self, clock, world) -> None:
        self.now, self.sleep, self.monotonic = clock.now, clock.sleep, world.calendar.time
