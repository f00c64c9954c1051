r"""The shim's side of its control socket, on which any number of daemons may listen.

    to the shim    `k SECONDS\n`  end the script with that grace
                   `r\n`          tell me when more has been written than there is now
    from the shim  `d`            more has been written
                   `t`            the first signal is sent
                   end of file    the shim is done

A listener is told of news once, until it asks again: a loud script costs one `d` for each time the
listener has read everything, not one for each frame.

Imported by the shim: standard library only.
"""

import contextlib
import functools
import select
import socket
from collections.abc import Callable


class PollLoop:
    """Waits for descriptors and calls who handles them; single-threaded."""

    def __init__(self) -> None:
        self._poll = select.poll()
        self._handlers: dict[int, Callable[[], object]] = {}

    def add(self, descriptor: int, handler: Callable[[], object]) -> None:
        """Call the handler whenever the descriptor can be read or has ended."""
        self._handlers[descriptor] = handler
        self._poll.register(descriptor, select.POLLIN)

    def remove(self, descriptor: int) -> None:
        """Wait for it no longer."""
        del self._handlers[descriptor]
        self._poll.unregister(descriptor)

    def poll_once(self, wait_seconds: float | None) -> None:
        """Wait that long at most, None for ever, and handle what there is."""
        wait_ms = None if wait_seconds is None else int(max(0.0, wait_seconds) * 1000) + 1
        for descriptor, _ in self._poll.poll(wait_ms):
            handler = self._handlers.get(descriptor)
            if handler is not None:  # else an earlier handler of this round removed it
                handler()


def listen_at(path: str) -> socket.socket:
    """Return a socket that listens there."""
    server = socket.socket(socket.AF_UNIX)
    server.bind(path)
    server.listen()
    return server


class Control:
    """Serves a listening socket; `on_kill` is called with the grace in seconds."""

    def __init__(
        self, server: socket.socket, loop: PollLoop, on_kill: Callable[[float], None]
    ) -> None:
        self._loop = loop
        self._on_kill = on_kill
        self._listeners: dict[int, socket.socket] = {}
        self._told: set[int] = set()
        """Listeners that were told of news and have not asked again."""
        self._owed: set[int] = set()
        """Those of them for whom more was written meanwhile."""
        self._server = server
        self._server.setblocking(False)
        loop.add(self._server.fileno(), self._accept)

    def tell_news(self) -> None:
        """Tell every listener that more has been written."""
        self._owed |= self._told
        for number in self._listeners.keys() - self._told:
            self._told.add(number)
            self._say(self._listeners[number], b"d")

    def _accept(self) -> None:
        with contextlib.suppress(BlockingIOError, ConnectionError):
            listener, _ = self._server.accept()
            # It may have read before what was written before it was heard: it is owed to look again.
            self.welcome(listener, is_told=True, is_owed=True)

    def welcome(self, listener: socket.socket, *, is_told: bool, is_owed: bool) -> None:
        """Serve one that is connected."""
        listener.setblocking(False)
        number = listener.fileno()
        self._listeners[number] = listener
        if is_told:
            self._told.add(number)
        if is_owed:
            self._owed.add(number)
        self._loop.add(number, functools.partial(self._on_message, listener))

    def _on_message(self, listener: socket.socket) -> None:
        try:
            said = listener.recv(4096)
        except BlockingIOError:
            return
        except ConnectionError:
            said = b""
        if not said:
            self._hang_up(listener)
        for line in said.splitlines():
            if line == b"r":
                self._ask_again(listener)
            elif line.startswith(b"k ") and line[2:].isdigit():
                self._on_kill(float(line[2:]))
                self._say(listener, b"t")

    def _hang_up(self, listener: socket.socket) -> None:
        number = listener.fileno()
        self._loop.remove(number)
        del self._listeners[number]
        self._told.discard(number)
        self._owed.discard(number)
        listener.close()

    def _ask_again(self, listener: socket.socket) -> None:
        if listener.fileno() in self._owed:
            self._owed.discard(listener.fileno())
            self._say(listener, b"d")
        else:
            self._told.discard(listener.fileno())

    def _say(self, listener: socket.socket, word: bytes) -> None:
        # One that does not listen harms only itself; that it left is noticed by `_on_message`.
        with contextlib.suppress(BlockingIOError, ConnectionError):
            listener.send(word)
