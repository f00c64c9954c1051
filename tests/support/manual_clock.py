"""A clock for tests."""

import asyncio
import heapq
import itertools
from datetime import datetime, timedelta

from croncord.clock import to_milliseconds


class ManualClock:
    """A test clock that moves only when a test advances it."""

    def __init__(self, start: datetime) -> None:
        self._now = start
        self._elapsed_seconds = 0.0
        self._slept_seconds = 0.0
        self._order = itertools.count()
        self._sleepers: list[tuple[float, int, asyncio.Future[None]]] = []

    def now(self) -> datetime:
        return to_milliseconds(self._now)

    def monotonic(self) -> float:
        return self._elapsed_seconds

    def boottime(self) -> float:
        return self._elapsed_seconds + self._slept_seconds

    async def sleep(self, seconds: float) -> None:
        if seconds <= 0:
            await asyncio.sleep(0)
            return
        woken = asyncio.get_running_loop().create_future()
        wake_at = self._elapsed_seconds + seconds
        heapq.heappush(self._sleepers, (wake_at, next(self._order), woken))
        await woken

    async def advance(self, seconds: float) -> None:
        """Move time forward, waking each sleeper in order at its own deadline."""
        end = self._elapsed_seconds + seconds
        while self._sleepers and self._sleepers[0][0] <= end:
            wake_at, _, woken = heapq.heappop(self._sleepers)
            self._move_to(wake_at)
            if not woken.done():
                woken.set_result(None)
            for _ in range(3):
                await asyncio.sleep(0)
        self._move_to(end)

    def step(self, seconds: float) -> None:
        """Move only the wall clock, like a correction of the system clock."""
        self._now += timedelta(seconds=seconds)

    def suspend(self, seconds: float) -> None:
        """Simulate a system suspend: time passes, but not for the monotonic clock or sleepers."""
        self._now += timedelta(seconds=seconds)
        self._slept_seconds += seconds

    def _move_to(self, elapsed_seconds: float) -> None:
        self._now += timedelta(seconds=elapsed_seconds - self._elapsed_seconds)
        self._elapsed_seconds = elapsed_seconds
