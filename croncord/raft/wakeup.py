"""Wakes a thread that is blocked in a poller, from any other thread."""

import contextlib
import socket
from typing import Final

_READ_BYTES: Final = 4096


class WakeupSocket:
    """A wakeup socket pair: the poller watches one end, and other threads write to the other."""

    def __init__(self) -> None:
        self._heard, self._writer = socket.socketpair()
        self._heard.setblocking(False)
        self._writer.setblocking(False)
        self._is_pending = False

    def fileno(self) -> int:
        return self._heard.fileno()

    def ring(self) -> None:
        """Wake the thread after queuing its work. Safe from any thread, even after `close`."""
        if not self._is_pending:
            self._is_pending = True
            with contextlib.suppress(
                OSError
            ):  # if full, the thread is awake; if closed, it has exited
                self._writer.send(b"r")

    def silence(self) -> None:
        """Clear the wakeup. Call this before the thread checks for work.

        The socket is drained before the flag is reset. In the other order, the flag could stay set
        with no byte pending, which would suppress all later wakeups.
        """
        with contextlib.suppress(BlockingIOError):
            self._heard.recv(_READ_BYTES)
        self._is_pending = False

    def close(self) -> None:
        self._heard.close()
        self._writer.close()
