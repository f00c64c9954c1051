"""The scrub: everything stored is read through, slowly, again and again.

The reading is done in a process of its own, one day at a time, newest first; see
`croncord.logs.check`. Damaged outputs are noted, which makes them be fetched again; a day whose file
is broken is set aside. A day that is lost between two passes starts the next one at once.
"""

import asyncio
import logging
from asyncio.subprocess import DEVNULL, PIPE, Process
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from croncord.errors import StoreError
from croncord.logs.check import OUTPUT
from croncord.logs.keys import day_of, day_start, unpack
from croncord.logs.local import LocalLogs
from croncord.logs.soundness import CHECK, shows_damage

FIRST_PAUSE_SECONDS: Final = 5.0
"""After the start, which has enough to do."""
PAUSE_SECONDS: Final = 6 * 3600.0
"""Between two passes."""

_INDEX = "index"
_log = logging.getLogger(__name__)


class Scrub:
    """Looks for damage on this node's disk."""

    def __init__(
        self,
        local: LocalLogs,
        *,
        first_pause_seconds: float = FIRST_PAUSE_SECONDS,
        pause_seconds: float = PAUSE_SECONDS,
    ) -> None:
        self._local = local
        self._first_pause_seconds = first_pause_seconds
        self._pause_seconds = pause_seconds

    async def run(self) -> None:
        """Scrub for ever; cancel to stop."""
        days, lost = self._local.disk.days, asyncio.Event()
        days.on_loss = partial(asyncio.get_running_loop().call_soon_threadsafe, lost.set)
        try:
            await asyncio.sleep(self._first_pause_seconds)
            while True:
                lost.clear()
                try:
                    await self.scrub()
                except (StoreError, OSError) as error:
                    # Nothing is known to be wrong; the next pass looks again.
                    _log.warning("the integrity check of stored logs failed to complete: %s", error)
                with suppress(TimeoutError):
                    async with asyncio.timeout(self._pause_seconds):
                        await lost.wait()
        finally:
            days.on_loss = lambda: None

    async def scrub(self) -> None:
        """Read everything once. Raises StoreError when the index cannot be read, and OSError."""
        root = self._local.disk.root
        if await _read_through("structure", root / _INDEX) is None:
            _log.error("the index of run logs is corrupted; restart this node to rebuild it")
            return
        for day in await self._days():
            found = await _read_through("content", root, day)
            if found is None:
                await self._set_aside_if_broken(day)
                found = await _read_through("content", root, day)
            for key in map(unpack, found or ()):
                if self._local.row(key) is not None:  # else retention deleted it meanwhile
                    self._local.note_damage(key)

    async def _set_aside_if_broken(self, day: str) -> None:
        disk = self._local.disk
        generation = await self._local.in_thread(partial(disk.days.generation, day))
        if generation is not None and await _read_through("structure", disk.root / day) is None:
            cause = "the integrity check cannot read these logs"
            await self._local.in_thread(partial(disk.days.set_aside, day, generation, cause))

    async def _days(self) -> list[str]:
        """Days that the index knows or the disk has, newest first."""
        disk = self._local.disk
        days = set(disk.days.names())
        first = b""
        while rows := await self._local.in_thread(partial(disk.outputs, first, 1)):
            day = day_of(rows[0][0])
            days.add(day)
            first = day_start(day, days_later=1)
        return sorted(days, reverse=True)


async def _read_through(what: str, path: Path, *day: str) -> list[bytes] | None:
    """Return the keys of the outputs that were found damaged; None when a file itself is."""
    process = await asyncio.create_subprocess_exec(
        *CHECK, what, path, *day, stdin=DEVNULL, stdout=PIPE, stderr=PIPE
    )
    try:
        stdout, stderr = (data.decode(errors="replace") for data in await process.communicate())
    finally:
        _end(process)
    if shows_damage(path.joinpath(*day), await process.wait(), stdout, stderr):
        return None
    words = [line.split() for line in stdout.splitlines()]
    return [bytes.fromhex(key) for kind, *rest in words if kind == OUTPUT for key in rest]


def _end(process: Process) -> None:
    if process.returncode is None:
        process.kill()
