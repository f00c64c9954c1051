"""Periodic keep-alives and status updates for the systemd watchdog.

The task runs on the event loop, so a blocked loop sends no keep-alives and systemd kills the
process. They also stop when the Raft thread is stuck or has exited. A node that has no leader or is
waiting to join counts as alive, because a restart would not help.
"""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from croncord.clock import Clock
from croncord.daemon.sd_notify import ServiceManager

log = logging.getLogger(__name__)

CHECK_SECONDS: Final = 5.0
EXTEND_SECONDS: Final = 60.0
PATIENCE_SECONDS: Final = 5.0
"""How long startup may wait for other nodes before it is reported as complete."""
STUCK_SECONDS: Final = 60.0
"""A Raft thread that makes no progress for this long is stuck. Allows for a slow disk."""


class Watchdog:
    """The keep-alive loop, which runs from the beginning of startup to the end of shutdown."""

    def __init__(self, manager: ServiceManager, clock: Clock) -> None:
        self._manager = manager
        self._clock = clock
        self._is_working: Callable[[], bool] = lambda: True
        self._describe: Callable[[], str] = lambda: "starting"
        self._waits_for = ""
        self._waits_since = 0.0
        self._was_working = True

    def watch(self, is_working: Callable[[], bool]) -> None:
        """Suspend keep-alives whenever `is_working` returns False."""
        self._is_working = is_working

    def serving(self, describe: Callable[[], str]) -> None:
        """Report that startup is complete. From now on, `describe` provides the status line.

        It does not wait for a leader, because the election may need nodes that are started later.
        """
        self._describe = describe
        if not self._manager.has_reported_ready:
            self._manager.ready()
        self._manager.status(describe())

    @contextmanager
    def waiting(self, for_what: str) -> Iterator[None]:
        """Mark a startup step that may wait indefinitely for other nodes.

        After `PATIENCE_SECONDS`, the node is reported as started anyway.
        """
        self._waits_for = for_what
        self._waits_since = self._clock.monotonic()
        try:
            yield
        finally:
            self._waits_for = ""

    def waiting_for_runs(self, seconds: int) -> None:
        """Report a shutdown that first waits for the active runs, and may take this long."""
        self._describe = lambda: "stopping; waiting for the active runs"
        self._manager.stopping()
        self._manager.extend_timeout(seconds)
        self._manager.status(self._describe())

    def ending(self, *, changes_role: bool = False) -> None:
        """Report the start of shutdown, during which the Raft thread exits.

        A role change continues in the same process, so it is not reported as a stop.
        """
        self._is_working = lambda: True
        self._describe = lambda: "restarting" if changes_role else "stopping; running jobs continue"
        if not changes_role:
            self._manager.stopping()
        self._manager.status(self._describe())

    async def run(self) -> None:
        """Send keep-alives and status updates; cancel to stop."""
        period_seconds = CHECK_SECONDS
        if self._manager.watchdog_seconds:
            period_seconds = min(CHECK_SECONDS, self._manager.watchdog_seconds / 4)
        while self._manager.is_there:
            self._send_update()
            await self._clock.sleep(period_seconds)

    def _send_update(self) -> None:
        self._manager.settle()
        is_working = self._is_working()
        if is_working:
            self._manager.alive()
        elif self._was_working:
            log.critical(
                "the Raft consensus thread is stuck or has exited; no longer sending keep-alives to the systemd watchdog"
            )
        self._was_working = is_working
        if self._manager.has_reported_ready:
            self._manager.status(self._waits_for or self._describe())
        elif self._waits_for and self._clock.monotonic() - self._waits_since >= PATIENCE_SECONDS:
            self._manager.ready()
            self._manager.status(self._waits_for)
        else:
            self._manager.extend_timeout(EXTEND_SECONDS)
