r"""The shim's side of its control socket, which serves any number of daemons.

To the shim:

- `k SECONDS\n`: kill the script with this grace period.
- `r\n`: request a notification when more log data has been written.

From the shim:

- `d`: more log data has been written.
- `t`: the first signal has been sent.
- End of file: the shim is done.

A listener is notified once until it sends `r` again, so a verbose script costs one `d` each time
the listener has caught up, not one per frame.

Imported by the shim: standard library only.
"""

import contextlib
import functools
import select
import socket
from collections.abc import Callable


class PollLoop:
    """A single-threaded `poll` loop with one handler per descriptor."""

    def __init__(self) -> None:
        self._poll = select.poll()
        self._handlers: dict[int, Callable[[], object]] = {}

    def add(self, descriptor: int, handler: Callable[[], object]) -> None:
        """Call `handler` whenever the descriptor is readable or at end of file."""
        self._handlers[descriptor] = handler
        self._poll.register(descriptor, select.POLLIN)

    def remove(self, descriptor: int) -> None:
        del self._handlers[descriptor]
        self._poll.unregister(descriptor)

    def poll_once(self, wait_seconds: float | None) -> None:
        """Wait up to `wait_seconds` (None: indefinitely) and call the ready handlers."""
        wait_ms = None if wait_seconds is None else int(max(0.0, wait_seconds) * 1000) + 1
        for descriptor, _ in self._poll.poll(wait_ms):
            handler = self._handlers.get(descriptor)
            if handler is not None:  # an earlier handler in this round may have removed it
                handler()


def listen_at(path: str) -> socket.socket:
    server = socket.socket(socket.AF_UNIX)
    server.bind(path)
    server.listen()
    return server


class Control:
    """Serves the control socket. `on_kill` receives the grace period in seconds."""

    def __init__(
        self, server: socket.socket, loop: PollLoop, on_kill: Callable[[float], None]
    ) -> None:
        self._loop = loop
        self._on_kill = on_kill
        self._listeners: dict[int, socket.socket] = {}
        self._notified: set[int] = set()
        """Listeners that were notified and have not sent `r` since."""
        self._owed: set[int] = set()
        """Notified listeners for which more data has been written since."""
        self._server = server
        self._server.setblocking(False)
        loop.add(self._server.fileno(), self._accept)

    def notify_listeners(self) -> None:
        """Notify the listeners that more log data has been written."""
        self._owed |= self._notified
        for number in self._listeners.keys() - self._notified:
            self._notified.add(number)
            self._send(self._listeners[number], b"d")

    def _accept(self) -> None:
        with contextlib.suppress(BlockingIOError, ConnectionError):
            listener, _ = self._server.accept()
            # It may have missed data written before it was accepted, so it is owed a notification.
            self.welcome(listener, is_notified=True, is_owed=True)

    def welcome(self, listener: socket.socket, *, is_notified: bool, is_owed: bool) -> None:
        """Start serving a connected listener."""
        listener.setblocking(False)
        number = listener.fileno()
        self._listeners[number] = listener
        if is_notified:
            self._notified.add(number)
        if is_owed:
            self._owed.add(number)
        self._loop.add(number, functools.partial(self._on_message, listener))

    def _on_message(self, listener: socket.socket) -> None:
        try:
            received = listener.recv(4096)
        except BlockingIOError:
            return
        except ConnectionError:
            received = b""
        if not received:
            self._hang_up(listener)
        for line in received.splitlines():
            if line == b"r":
                self._rearm(listener)
            elif line.startswith(b"k ") and line[2:].isdigit():
                self._on_kill(float(line[2:]))
                self._send(listener, b"t")

    def _hang_up(self, listener: socket.socket) -> None:
        number = listener.fileno()
        self._loop.remove(number)
        del self._listeners[number]
        self._notified.discard(number)
        self._owed.discard(number)
        listener.close()

    def _rearm(self, listener: socket.socket) -> None:
        if listener.fileno() in self._owed:
            self._owed.discard(listener.fileno())
            self._send(listener, b"d")
        else:
            self._notified.discard(listener.fileno())

    def _send(self, listener: socket.socket, word: bytes) -> None:
        # A listener that does not read harms only itself; `_on_message` detects disconnects.
        with contextlib.suppress(BlockingIOError, ConnectionError):
            listener.send(word)
