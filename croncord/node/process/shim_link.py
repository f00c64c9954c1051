"""Client for a shim's control socket.

The protocol is described in `croncord.node.shim.control_socket`.
"""

import asyncio
import os
import socket
from pathlib import Path

from croncord.node.shim import rundir


class ShimLink(asyncio.Protocol):
    """A connection to a shim."""

    def __init__(self) -> None:
        self.news = asyncio.Event()
        """Set when the spool may have new data, or the connection is lost."""
        self.signalled = asyncio.Event()
        """Set when the first signal was sent, or the connection is lost."""
        self.is_lost = False
        self._transport: asyncio.BaseTransport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self.news.set()
        if b"t" in data:
            self.signalled.set()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002  asyncio calls it so
        self.is_lost = True
        self.news.set()
        self.signalled.set()

    def ask_for_news(self) -> None:
        """Request that `news` be set when the shim next writes to the spool."""
        self.news.clear()
        self._send(b"r\n")

    def ask_to_kill(self, grace_seconds: int) -> None:
        """Request a kill of the process tree. `signalled` is set once it has started."""
        self._send(b"k %d\n" % grace_seconds)

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def _send(self, line: bytes) -> None:
        if isinstance(self._transport, asyncio.WriteTransport) and not self.is_lost:
            self._transport.write(line)
        elif self.is_lost:  # the shim can no longer set the event
            self.news.set()


async def connect(directory: Path) -> ShimLink | None:
    """Connect to the shim of a run directory, or return None if it is not listening."""
    client = socket.socket(socket.AF_UNIX)
    try:
        # A socket path is limited to 107 bytes. The path through /proc is always short.
        handle = os.open(directory, os.O_PATH | os.O_DIRECTORY)
        try:
            client.setblocking(False)
            client.connect(f"/proc/self/fd/{handle}/{rundir.CONTROL}")
        finally:
            os.close(handle)
    except (FileNotFoundError, ConnectionError, BlockingIOError):
        client.close()
        return None
    loop = asyncio.get_running_loop()
    _, link = await loop.create_unix_connection(ShimLink, sock=client)
    return link
