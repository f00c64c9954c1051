"""What the journal does while its disk refuses: it tries again, and says so.

Nothing that was not written has left this node, so waiting is safe: to the others it is a node whose disk
is slow, and after a while one that is silent. Ending instead would have the service manager start it every
few seconds, on a disk that is as it was.
"""

import logging
import threading
from collections.abc import Callable
from typing import Final

from croncord.errors import StoreError

RETRY_SECONDS: Final = 1.0
TRIES_AT_START: Final = 3

_log = logging.getLogger(__name__)


class DiskPatience:
    """Decides after each refusal whether there is another attempt. Called on the journal's thread."""

    def __init__(self, make_room: Callable[[], bool] = lambda: False) -> None:
        """`make_room` gives up what is kept for a full disk, and says whether there was anything."""
        self.refusal: StoreError | None = None
        """Why nothing can be written at present; for any thread to read."""
        self._make_room = make_room
        self._is_endless = False
        self._is_over = threading.Event()
        self._tries = 0

    def begin(self) -> None:
        """Wait for the disk as long as it takes from now on: the node has started."""
        self._is_endless = True

    def end(self) -> None:
        """Wait no more: the node is to stop."""
        self._is_over.set()

    def goes_on(self, refusal: StoreError, *, is_full: bool) -> bool:
        """Whether to try again, after a pause unless it is the first time or there is room now."""
        if is_full and self._make_room():
            self._tries = 0
            return True
        self._tries += 1
        if self._tries == 1:
            return True
        if not self._is_endless and self._tries >= TRIES_AT_START:
            return False
        if self.refusal is None:
            _log.error("%s. %s Retrying.", refusal.message, refusal.hint)
        self.refusal = refusal
        return not self._is_over.wait(RETRY_SECONDS)

    def succeeded(self) -> None:
        """Note that the disk has taken it."""
        if self.refusal is not None:
            _log.warning("writes to the Raft journal are succeeding again")
        self.refusal, self._tries = None, 0
