"""By what time something is too old to be kept. What it says cannot be undone by setting a clock right.

It never goes faster than a day in an hour, whatever the clock says, and remembers over a restart how far
it was. So a clock that is a hundred days ahead for a minute makes nothing too old, and one that stays
ahead does so little by little. A machine that was switched off for a week has caught up in seven hours.
"""

import logging
from datetime import datetime, timedelta
from pathlib import Path
from typing import Final

from croncord.clock import to_milliseconds
from croncord.clock.cluster import ClusterClock
from croncord.text.os_errors import os_error_text

log = logging.getLogger(__name__)

PACE: Final = 24
"""How many times faster than time itself it may go to catch up."""
WRITE_SECONDS: Final = 60.0


class AgeClock:
    """Implements `croncord.clock.Clock` for what deletes by age. One of these per node."""

    def __init__(self, clock: ClusterClock, path: Path) -> None:
        """`path` is where it is kept how far this clock was."""
        self._clock = clock
        self._path = path
        remembered = self._remembered()
        self._reached = remembered or clock.now()
        self._read_at = self._written_at = clock.machine.boottime()
        if remembered is None:
            self._remember()

    def now(self) -> datetime:
        """Return the time to count ages from."""
        boottime = self._clock.machine.boottime()
        limit = self._reached + timedelta(seconds=PACE * (boottime - self._read_at))
        self._reached, self._read_at = min(self._clock.now(), limit), boottime
        if boottime - self._written_at >= WRITE_SECONDS:
            self._written_at = boottime
            self._remember()
        return to_milliseconds(self._reached)

    def monotonic(self) -> float:
        """Return seconds since some fixed point in the past."""
        return self._clock.monotonic()

    async def sleep(self, seconds: float) -> None:
        """Wait for that long."""
        await self._clock.sleep(seconds)

    def _remembered(self) -> datetime | None:
        try:
            return datetime.fromisoformat(self._path.read_text(encoding="ascii").strip())
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            log.warning("ignoring %s: %s", self._path, error)
            return None

    def _remember(self) -> None:
        aside = self._path.with_name(f"{self._path.name}.new")
        try:
            aside.touch(mode=0o600)
            aside.write_text(f"{self._reached.isoformat()}\n", encoding="ascii")
            aside.replace(self._path)
        except OSError as error:  # the next look tries again; until then it counts in memory
            log.warning("cannot write %s: %s", self._path, os_error_text(error))
