"""The clock interface and the system clock."""

import time
from datetime import UTC, datetime
from typing import Protocol


class Clock(Protocol):
    """A time source. Instants are timezone-aware UTC with millisecond resolution."""

    def now(self) -> datetime:
        """Return the wall-clock time, which can jump when the system clock is corrected."""

    def monotonic(self) -> float:
        """Return monotonic seconds, for measuring durations."""

    async def sleep(self, seconds: float) -> None:
        """Sleep. A zero or negative duration returns immediately."""


def next_step(clock: Clock, period_seconds: float) -> float:
    """Return the next monotonic time that is a multiple of the period.

    Periodic checks that run at these times share one wakeup of the process.
    """
    return (clock.monotonic() // period_seconds + 1) * period_seconds


async def sleep_in_step(clock: Clock, period_seconds: float) -> None:
    await clock.sleep(next_step(clock, period_seconds) - clock.monotonic())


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
        import asyncio  # noqa: PLC0415  # a fifth of the start time of a parser's subprocess

        await asyncio.sleep(max(0.0, seconds))
