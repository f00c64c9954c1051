"""Background scrub: reads stored logs and run records to detect corruption early.

Logs are read in a separate process, one day at a time, newest first. A corrupted log is marked so
that it is fetched again. A day with a corrupted file is moved aside.

A pass reads the newest days and a share of the others. The clock selects the share, so restarts
neither repeat nor postpone it. All logs are read at once only after a file was lost.
"""

import asyncio
import logging
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import Iterable
from contextlib import suppress
from datetime import date
from functools import partial
from pathlib import Path
from typing import Final

from croncord.clock import Clock, SystemClock
from croncord.errors import StoreError
from croncord.logs.check import OUTPUT
from croncord.logs.file_integrity import CHECK, shows_damage
from croncord.logs.history.run_history import RunHistoryStore
from croncord.logs.output.days import DAMAGED
from croncord.logs.output.keys import unpack
from croncord.logs.output.local import LocalLogs
from croncord.logs.start_check import NEWEST_DAYS
from croncord.storage.lock_table import lock_tables

FIRST_PAUSE_SECONDS: Final = 5.0
"""Delay of the first pass, to keep it out of the busy startup phase."""
PAUSE_SECONDS: Final = 6 * 3600.0
"""Interval between passes."""
OFFSET_SECONDS: Final = 22 * 60.0
"""Passes start this long after the full hour, when many jobs are due."""
SHARES: Final = 28
"""Passes needed to read everything: one week."""
SMALL_INDEX_LOGS: Final = 100_000
"""An index with at most this many logs is cheap enough to read at startup and in every pass."""

_INDEX = "index"
_log = logging.getLogger(__name__)


class Scrub:
    """Checks this node's disk for corruption."""

    def __init__(
        self,
        local: LocalLogs,
        run_history: RunHistoryStore | None = None,
        *,
        clock: Clock | None = None,
        first_pause_seconds: float = FIRST_PAUSE_SECONDS,
    ) -> None:
        self._local = local
        self._run_history = run_history
        self._clock = clock or SystemClock()
        self._first_pause_seconds = first_pause_seconds

    async def run(self) -> None:
        """Scrub until cancelled."""
        days = self._local.disk.days
        lost = asyncio.Event()
        days.on_loss = partial(asyncio.get_running_loop().call_soon_threadsafe, lost.set)
        try:
            await asyncio.sleep(self._first_pause_seconds)
            work = self.scrub if lost.is_set() else self.scrub_at_startup
            while True:
                lost.clear()
                try:
                    await work()
                except (StoreError, OSError) as error:
                    # This is no sign of corruption; a later pass retries.
                    _log.warning("the integrity check of stored logs failed to complete: %s", error)
                now = self._clock.now().timestamp() - OFFSET_SECONDS
                number, elapsed = divmod(now, PAUSE_SECONDS)
                work = partial(self.scrub_share, int(number + 1) % SHARES)
                with suppress(TimeoutError):
                    async with asyncio.timeout(PAUSE_SECONDS - elapsed):
                        await lost.wait()
                    work = self.scrub
        finally:
            days.on_loss = lambda: None

    async def scrub(self) -> None:
        """Read all logs. Raises StoreError when the index cannot be read, and OSError."""
        if await self._is_index_intact():
            await self._read_logs(await self._days())

    async def scrub_at_startup(self) -> None:
        """Read all logs if a file was lost, else the newest of a small store. Raises as `scrub`."""
        disk = self._local.disk
        if any(disk.root.glob(f"{DAMAGED}*")) or any(map(disk.has_vanished, await self._days())):
            await self.scrub()
        elif self._is_small() and await self._is_index_intact():
            await self._read_logs((await self._days())[:NEWEST_DAYS])

    async def scrub_share(self, share: int) -> None:
        """Read the logs and run records of the newest days and of one share. Raises as `scrub`."""
        reads_index = share == 0 or self._is_small()
        if not reads_index or await self._is_index_intact():
            await self._read_logs(_due(await self._days(), share))
        if self._run_history is not None:
            for day in _due(await self._run_history.days(), share):
                await self._run_history.verify(day)

    def _is_small(self) -> bool:
        return self._local.count_whole() <= SMALL_INDEX_LOGS

    async def _is_index_intact(self) -> bool:
        is_intact = await _read_through("structure", self._local.disk.root / _INDEX) is not None
        if not is_intact:
            _log.error("the index of run logs is corrupted; restart this node to rebuild it")
        return is_intact

    async def _read_logs(self, days: Iterable[str]) -> None:
        root = self._local.disk.root
        for day in days:
            found = await _read_through("content", root, day)
            if found is None:
                await self._set_aside_if_broken(day)
                found = await _read_through("content", root, day)
            for key in map(unpack, found or ()):
                if self._local.row(key) is not None:  # unless retention deleted it meanwhile
                    self._local.note_damage(key)

    async def _set_aside_if_broken(self, day: str) -> None:
        disk = self._local.disk
        generation = await self._local.in_thread(partial(disk.days.generation, day))
        if generation is not None and await _read_through("structure", disk.root / day) is None:
            cause = "the integrity check cannot read these logs"
            await self._local.in_thread(partial(disk.days.set_aside, day, generation, cause))

    async def _days(self) -> list[str]:
        """Return the days in the index or on disk, newest first."""
        return (await self._local.days())[::-1]


def _due(days: Iterable[str], share: int) -> list[str]:
    """Return the newest days and those of the share, newest first. Their names end in `YYYYMMDD`."""
    return [
        day
        for position, day in enumerate(sorted(days, reverse=True))
        if position < NEWEST_DAYS or date.fromisoformat(day[-8:]).toordinal() % SHARES == share
    ]


async def _read_through(what: str, path: Path, *day: str) -> list[bytes] | None:
    """Run the check process; return the corrupted logs' keys, or None for a corrupted file."""
    environments = [path / _INDEX, path.joinpath(*day)] if day else [path]
    tables = await asyncio.to_thread(lock_tables, *environments)
    process = await asyncio.create_subprocess_exec(
        *CHECK, what, path, *day, stdin=DEVNULL, stdout=PIPE, stderr=PIPE, pass_fds=list(tables)
    )
    try:
        stdout, stderr = (data.decode(errors="replace") for data in await process.communicate())
    finally:
        _end(process)
    if (await asyncio.to_thread(lock_tables, *environments)).keys() - tables.keys():
        # The day was created meanwhile, so the check may have read it without its lock table.
        return await _read_through(what, path, *day)
    if shows_damage(path.joinpath(*day), await process.wait(), stdout, stderr):
        return None
    words = [line.split() for line in stdout.splitlines()]
    return [bytes.fromhex(key) for kind, *rest in words if kind == OUTPUT for key in rest]


def _end(process: Process) -> None:
    if process.returncode is None:
        process.kill()
