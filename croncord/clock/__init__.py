"""The clock interface, the system clock, and a manual clock for tests."""

import asyncio
import heapq
import itertools
import time
from datetime import UTC, datetime, timedelta
from typing import Protocol


class Clock(Protocol):
    """A time source. Instants are timezone-aware UTC with millisecond resolution."""

    def now(self) -> datetime:
        """Return the wall-clock time, which can jump when the system clock is corrected."""

    def monotonic(self) -> float:
        """Return monotonic seconds, for measuring durations."""

    async def sleep(self, seconds: float) -> None:
        """Sleep. A zero or negative duration returns immediately."""


def to_milliseconds(instant: datetime) -> datetime:
    """Truncate to milliseconds, the resolution of all timestamps in the replicated state."""
    below = instant.microsecond % 1000
    return instant.replace(microsecond=instant.microsecond - below) if below else instant


class SystemClock:
    """The operating system's clock."""

    def now(self) -> datetime:
        return datetime.fromtimestamp(time.time_ns() // 1_000_000 / 1000, UTC)

    def monotonic(self) -> float:
        return time.monotonic()

    def boottime(self) -> float:
        """Return the seconds since boot, including time spent suspended."""
        return time.clock_gettime(time.CLOCK_BOOTTIME)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(max(0.0, seconds))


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
