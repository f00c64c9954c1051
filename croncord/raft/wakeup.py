"""Wakes a thread that waits in a poller, from any other thread."""

import contextlib
import socket
from typing import Final

_RINGS_READ: Final = 4096


class Bell:
    """A pair of sockets: one end in the poller, the other one for whoever has work."""

    def __init__(self) -> None:
        self._heard, self._rope = socket.socketpair()
        self._heard.setblocking(False)
        self._rope.setblocking(False)
        self._rings = False

    def fileno(self) -> int:
        """Return what the poller watches."""
        return self._heard.fileno()

    def ring(self) -> None:
        """Wake the thread, after its work was put where it looks. From any thread, also too late."""
        if not self._rings:
            self._rings = True
            with contextlib.suppress(OSError):  # full: it is awake anyway; closed: it has ended
                self._rope.send(b"r")

    def silence(self) -> None:
        """Stop ringing, before the thread looks for work.

        In this order: a ring that is read and still counts as ringing would be the last one.
        """
        with contextlib.suppress(BlockingIOError):
            self._heard.recv(_RINGS_READ)
        self._rings = False

    def close(self) -> None:
        """Take it down."""
        self._heard.close()
        self._rope.close()
