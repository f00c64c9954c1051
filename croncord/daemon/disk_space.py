"""Room on the disk for what a node must write, and the start of a node that finds none.

A running node keeps some room in a file and gives it up when its disk is full, so that its journal goes on
until a person has made room. A start on a full disk cannot succeed: it says so and ends, or waits where a
service manager would only repeat it.
"""

import asyncio
import contextlib
import logging
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from croncord.daemon.sd_notify import ServiceManager
from croncord.errors import StoreError
from croncord.node.process.temp_dirs import usable_temp_dirs
from croncord.storage.disk_reserve import NODE_BYTES, Reserve, free_bytes
from croncord.storage.lmdb_env import is_full, next_step
from croncord.text.os_errors import os_error_text

LOOK_SECONDS: Final = 5.0
START_BYTES: Final = 8 * 1024 * 1024
START_SHARE: Final = 1 / 32
"""So much of the disk is enough where that is less."""

log = logging.getLogger(__name__)


class DiskRoom:
    """The room on the disk of a data directory."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._reserve = Reserve(data_dir, NODE_BYTES)

    def make_room(self) -> bool:
        """Give up what is kept; whether there was anything. Any thread may call it."""
        is_there = self._reserve.give_up()
        if is_there:
            log.error(
                "the disk that contains %s is full; this node freed the space that it had reserved for emergencies",
                self._data_dir,
            )
        return is_there

    async def wait_for_start(self, manager: ServiceManager) -> None:
        """Return when there is room for a start. Raises StoreError unless a service manager waits."""
        is_told = False
        while refusal := self._refusal():
            if not manager.is_there:
                raise refusal
            if not is_told:
                log.error(
                    "%s. %s The node will start when there is enough space.",
                    refusal.message,
                    refusal.hint,
                )
                is_told = True
            manager.starting(10 * LOOK_SECONDS)
            manager.status(f"waiting: {refusal.message}")
            await asyncio.sleep(LOOK_SECONDS)

    def _refusal(self) -> StoreError | None:
        room = os.statvfs(self._data_dir)
        needed = int(min(START_BYTES, START_SHARE * room.f_frsize * room.f_blocks))
        if free_bytes(self._data_dir) >= needed:
            return None
        if self._reserve.give_up() and free_bytes(self._data_dir) >= needed:
            return None
        return StoreError(
            f"The disk that contains {self._data_dir} is full: {free_bytes(self._data_dir) >> 10} KiB are free, but "
            f"the node needs {needed >> 10} KiB to start",
            hint=f"Free up disk space. Run `du -xh -d 2 {self._data_dir}` to see this node's disk usage.",
        )

    async def keep(self) -> None:
        """Keep some room as soon as there is enough, and a place for temporary files; cancel to stop."""
        while True:
            await asyncio.to_thread(self._place_temporary_files)
            await asyncio.to_thread(self._reserve.take)
            await asyncio.sleep(LOOK_SECONDS)

    def _place_temporary_files(self) -> None:
        """Point `tempfile`, which uploads and command channels use, at a directory that has room.

        The data directory comes last: an alert must still go out when its disk is full.
        """
        fallback = str(self._data_dir)
        place = str(next(usable_temp_dirs(), fallback))
        if place == fallback != tempfile.tempdir:
            log.warning(
                "no writable temporary directory has free space; using %s for temporary files",
                place,
            )
        tempfile.tempdir = place


@contextlib.contextmanager
def explained(data_dir: Path) -> Iterator[None]:
    """Say of a file that cannot be read or written at the start which one it is, and what to do."""
    try:
        yield
    except OSError as error:
        if error.filename is None and not is_full(error):
            raise
        path = Path(error.filename or data_dir)
        raise StoreError(
            f"{path}: {os_error_text(error)}", hint=next_step(error, data_dir)
        ) from error
