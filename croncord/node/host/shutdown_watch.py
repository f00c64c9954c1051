"""Finds out that the host is shutting down, before systemd tells the daemon to stop.

systemd stops login sessions and many services earlier than the node, so a script can end first.
Asking systemd takes a process, so that happens only if one of its units has changed during the run.

A run that a shutdown ends early with SIGTERM or SIGHUP also fails with `node_stopped`, and the node
takes no new runs. A script may not notice the end of its session, so a run that succeeds during a
shutdown gets a warning.
"""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from croncord.node.host.systemd import is_host_stopping

ACTIVE_UNITS: Final = Path("/run/systemd/units")
"""systemd adds a link when a service or a session starts, and removes it when that has stopped."""


class ShutdownWatch:
    """`on_shutdown` is called when `look` has found one."""

    def __init__(self, on_shutdown: Callable[[], None]) -> None:
        self.is_stopping = False
        self._on_shutdown = on_shutdown
        self._asking = asyncio.Lock()
        self._asked_at = 0.0

    async def look(self, since_ms: int) -> None:
        """Update `is_stopping` for a script that has run from that time until now."""
        if not _has_any_unit_changed(since_ms):
            return
        wanted_at = time.monotonic()
        async with self._asking:
            # The results that have waited here share one question.
            if self.is_stopping or self._asked_at > wanted_at:
                return
            asked_at = time.monotonic()
            if await asyncio.to_thread(is_host_stopping):
                self.is_stopping = True
                self._on_shutdown()
            self._asked_at = asked_at


def _has_any_unit_changed(since_ms: int) -> bool:
    try:
        return ACTIVE_UNITS.stat().st_mtime * 1000 >= since_ms
    except OSError:  # a host without systemd
        return False
