"""Rate-limited clock for retention, because correcting a clock cannot undo a deletion.

It advances by at most one day per hour, whatever the system clock does, and persists across
restarts. A clock that is 100 days ahead for a minute therefore causes no mass deletion, and one
that stays ahead expires data gradually. A host that was off for a week catches up in seven hours.
"""

import logging
from datetime import datetime, timedelta
from pathlib import Path
from typing import Annotated, Final

import msgspec

from croncord.clock import to_milliseconds
from croncord.clock.cluster import ClusterClock
from croncord.text.os_errors import os_error_text

log = logging.getLogger(__name__)

PACE: Final = 24
"""Maximum speed while catching up, as a multiple of real time."""
WRITE_SECONDS: Final = 60.0
_AwareTime = Annotated[datetime, msgspec.Meta(tz=True)]


class AgeClock:
    """The `Clock` for age-based deletion. There is one per node."""

    def __init__(self, clock: ClusterClock, path: Path) -> None:
        """`path` is the file that persists the clock's position."""
        self._clock = clock
        self._path = path
        saved = self._load()
        self._reached = saved or clock.now()
        self._read_at = self._written_at = clock.machine.boottime()
        if saved is None:
            self._save()

    def now(self) -> datetime:
        boottime = self._clock.machine.boottime()
        limit = self._reached + timedelta(seconds=PACE * (boottime - self._read_at))
        self._reached = min(self._clock.now(), limit)
        self._read_at = boottime
        if boottime - self._written_at >= WRITE_SECONDS:
            self._written_at = boottime
            self._save()
        return to_milliseconds(self._reached)

    def monotonic(self) -> float:
        return self._clock.monotonic()

    async def sleep(self, seconds: float) -> None:
        await self._clock.sleep(seconds)

    def _load(self) -> datetime | None:
        try:
            return msgspec.convert(self._path.read_text(encoding="ascii").strip(), _AwareTime)
        except FileNotFoundError:
            return None
        except (OSError, ValueError, msgspec.ValidationError) as error:
            log.warning("ignoring %s: %s", self._path, error)
            return None

    def _save(self) -> None:
        # Not `write_private`: `now` saves on the event loop, which must not wait for a sync.
        temporary = self._path.with_name(f"{self._path.name}.new")
        try:
            temporary.touch(mode=0o600)
            temporary.write_text(f"{self._reached.isoformat()}\n", encoding="ascii")
            temporary.replace(self._path)
        except OSError as error:  # retried later; the in-memory value stays valid
            log.warning("cannot write %s: %s", self._path, os_error_text(error))
