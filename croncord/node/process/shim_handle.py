"""The daemon's handle on a shim: identity, liveness and kill requests."""

import asyncio
import contextlib
import logging
import os
import signal
import socket
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from croncord.node.process import orphaned_attempt
from croncord.node.process.recorded_process import read_process
from croncord.node.shim import rundir
from croncord.node.shim.kill import Process, boot_id, look, send
from croncord.protocol.ports import LogKey

log = logging.getLogger(__name__)

_EXIT_SECONDS = 0.2
_POLL_SECONDS = 0.05

ANSWER_SECONDS: Final = 5.0
"""Timeout for a shim to confirm that it sent the first signal."""


class ShimLink(asyncio.Protocol):
    """A connection to a shim. The protocol is described in `croncord.node.shim.control_socket`."""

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
        handle = os.open(f"{directory}/{rundir.CONTROL}", os.O_PATH | os.O_NOFOLLOW)
        try:
            client.setblocking(False)
            client.connect(f"/proc/self/fd/{handle}")
        finally:
            os.close(handle)
    except (FileNotFoundError, ConnectionError, BlockingIOError):
        client.close()
        return None
    loop = asyncio.get_running_loop()
    _, link = await loop.create_unix_connection(ShimLink, sock=client)
    return link


class ShimHandle:
    """The shim of one attempt."""

    def __init__(self, key: LogKey, directory: Path) -> None:
        self._key = key
        self._directory = directory
        self._link: ShimLink | None = None
        self._connecting = asyncio.Lock()
        self.meta: dict[str, Any] | None = None
        """The shim's `meta` data. Set it early, because a script may delete the file."""
        self.forced_at: datetime | None = None
        """When the shim was killed for not responding."""
        self._script_started: float | None = None
        """Monotonic start time of the script, once known."""

    def script_seconds(self) -> float | None:
        """Return the script's elapsed time, or None if it has finished.

        This is called for every run once a second, so only the first call reads files.
        """
        if self._script_started is None:
            with contextlib.suppress(OSError):
                self._script_started = self._find_script_start()
        if self._script_started is None or self.meta is None:
            return None
        try:
            os.kill(self.meta["pid"], 0)
        except OSError:
            return None
        return time.monotonic() - self._script_started

    def _find_script_start(self) -> float | None:
        if self.process() is None:
            return None
        started_ms = (rundir.read_json(str(self._directory), rundir.MAIN) or {}).get("started_ms")
        if not isinstance(started_ms, int) or not 0 < started_ms <= time.time() * 1000:
            return time.monotonic()  # the script may have removed or changed the file
        return time.monotonic() - (time.time() - started_ms / 1000)

    def process(self) -> Process | None:
        """Return the shim's process, or None if it has exited."""
        if self.meta is None:
            self.meta = read_process(self._directory, rundir.META)
        meta = self.meta or {}
        shim = look(meta["pid"]) if meta.get("boot") == boot_id() else None
        if shim is None or shim.started != meta["started"] or not shim.is_alive:
            return None
        return shim

    def wake(self) -> Process | None:
        """Send SIGCONT and return the shim's process. A script of the same user can stop it."""
        shim = self.process()
        if shim is not None:
            send(shim, signal.SIGCONT)
        return shim

    def keep_awake(self) -> None:
        """Resume the shim if it is stopped, which a script of the same user can cause.

        Call this periodically, even before the shim reports that its script is running.
        """
        shim = self.process()
        if shim is not None and shim.is_stopped:
            send(shim, signal.SIGCONT)

    async def link(self) -> ShimLink | None:
        """Return the control connection, or None if the shim is not listening."""
        async with self._connecting:
            if self._link is None or self._link.is_lost:
                self._link = await connect(self._directory)
            return self._link

    async def exited(self) -> None:
        while self.process() is not None:
            link = None
            with contextlib.suppress(OSError):  # out of file descriptors, so poll
                link = await self.link()
            if link is None or link.is_lost:
                await asyncio.sleep(_POLL_SECONDS)
            else:
                link.news.clear()
                await link.news.wait()

    async def kill(self, grace_seconds: int) -> None:
        """Kill the process tree. Returns once the first signal is sent or nothing is left."""
        shim = self.wake()
        if shim is None:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_SECONDS):
                if await self._ask_to_kill(grace_seconds):
                    return
        if self.process() is not None:
            log.warning(
                "the supervisor process (shim) of run %s is not responding; killing it",
                self._key.run_id,
            )
            self.forced_at = datetime.now(UTC)
            await orphaned_attempt.end_shim(self._directory, shim, self._key, grace_seconds)

    async def _ask_to_kill(self, grace_seconds: int) -> bool:
        """Return whether the shim has started the kill or has exited."""
        link = await self.link()
        if link is not None:
            link.ask_to_kill(grace_seconds)
            await link.signalled.wait()
            return True
        # The shim is about to exit, or its script removed the socket.
        await asyncio.sleep(_EXIT_SECONDS)
        return self.process() is None

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
