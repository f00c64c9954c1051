"""Retry policy for failed Raft journal writes.

Waiting is safe, because nothing unwritten has left this node. Other nodes see it as slow, and later
as unreachable. Exiting would only make the service manager restart it every few seconds on the same
failing disk.
"""

import logging
import threading
from collections.abc import Callable
from typing import Final

from croncord.errors import StoreError

RETRY_SECONDS: Final = 1.0
TRIES_AT_START: Final = 3

_log = logging.getLogger(__name__)


class DiskRetryPolicy:
    """Decides whether to retry a failed write. Called on the journal's thread."""

    def __init__(
        self,
        make_room: Callable[[], bool] = lambda: False,
        on_change: Callable[[], object] = lambda: None,
    ) -> None:
        """`make_room` releases the emergency disk reserve and returns whether there was any.

        `on_change` is called after `refusal` has been set or cleared.
        """
        self.refusal: StoreError | None = None
        """The current write error, or None. Any thread may read it."""
        self._make_room = make_room
        self._on_change = on_change
        self._retries_forever = False
        self._stopped = threading.Event()
        self._tries = 0

    def begin(self) -> None:
        """Retry indefinitely from now on. Called once the node has started."""
        self._retries_forever = True

    def end(self) -> None:
        """Stop retrying, because the node is shutting down."""
        self._stopped.set()

    def goes_on(self, refusal: StoreError, *, is_full: bool) -> bool:
        """Return whether to retry.

        Sleeps first, except on the first retry or if space was freed.
        """
        if is_full and self._make_room():
            self._tries = 0
            return True
        self._tries += 1
        if self._tries == 1:
            return True
        if not self._retries_forever and self._tries >= TRIES_AT_START:
            return False
        before, self.refusal = self.refusal, refusal
        if before is None:
            _log.error("%s. %s Retrying.", refusal.message, refusal.hint)
            self._on_change()
        return not self._stopped.wait(RETRY_SECONDS)

    def succeeded(self) -> None:
        """Record a successful write."""
        before, self.refusal, self._tries = self.refusal, None, 0
        if before is not None:
            _log.warning("writes to the Raft journal are succeeding again")
            self._on_change()
