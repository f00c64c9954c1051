"""Keeps a zygote alive and has it fork shims."""

import asyncio
import contextlib
import itertools
import json
import logging
import socket
import subprocess
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from croncord.node.host.daemon_process import restore_open_files
from croncord.node.shim.rundir import StartRefused
from croncord.node.shim.zygote import MESSAGE_BYTES

log = logging.getLogger(__name__)

Meta = dict[str, Any]
"""What a shim says about itself, see `croncord.node.shim.rundir`."""

_TRIES: Final = 3
"""How often in a row a zygote may die without having forked anything."""
_PAUSE_SECONDS: Final = 1.0
_KEEPS_DYING: Final = "the process that starts scripts keeps crashing"


class Declined(Exception):
    """Nothing was started: that zygote has no shim that could do it."""


@dataclass
class _Wish:
    request: bytes
    ready: asyncio.Future[Meta | None]
    sent_to: socket.socket | None = None


class Forker:
    """The daemon's side of a zygote."""

    def __init__(
        self, command: Sequence[str], files: Sequence[int] = (), *, is_optional: bool = False
    ) -> None:
        """`command` starts the zygote, once the number of its socket is its last argument.

        It gets the open files of these numbers. An optional zygote that keeps dying is not started
        again, and its requests are declined.
        """
        self._is_optional = is_optional
        self.has_given_up = False
        self._command = command
        self._files = files
        self._process: subprocess.Popen[bytes] | None = None
        self._socket: socket.socket | None = None
        self._numbers = itertools.count(1)
        self._waiting: dict[str, _Wish] = {}
        self._reader: asyncio.Task[None] | None = None
        self._sending = asyncio.Lock()
        self._asking = threading.Lock()
        """Keeps the socket open, and the wishes as they are, for a thread in `ask`."""
        self._deaths = 0

    @property
    def pid(self) -> int:
        """The zygote's pid; 0 when there is none."""
        return self._process.pid if self._process else 0

    async def start(self) -> None:
        """Start the zygote. Raises OSError."""
        self._spawn()
        self._reader = asyncio.create_task(self._read())

    def ask(self, *fields: str) -> str:
        """Ask for a shim, from any thread and without waiting; returns the number for `answer`.

        What the fields are, says the zygote.
        """
        assert self._reader is not None, "it was started"
        number = str(next(self._numbers))
        request = "".join(f"{field}\0" for field in (number, *fields))
        ready = self._reader.get_loop().create_future()
        wish = _Wish(request.encode(errors="surrogateescape"), ready)
        with self._asking, contextlib.suppress(OSError):  # no room, or dead: `answer` sends it
            self._waiting[number] = wish
            if (zygote := self._socket) is not None:
                zygote.send(wish.request)
                wish.sent_to = zygote
        return number

    async def answer(self, number: str) -> Meta | None:
        """Return the shim's `meta` when it has started its script, None when the shim is gone.

        Raises StartRefused when there is no shim, and nothing was started; Declined when another zygote has
        to do it.
        """
        wish = self._waiting[number]
        try:
            if self.has_given_up and not wish.ready.done():
                raise Declined(_KEEPS_DYING)
            if wish.sent_to is None:
                await self._send(wish)
            return await wish.ready
        finally:
            del self._waiting[number]

    async def stop(self) -> None:
        """End the zygote; shims and scripts go on."""
        if self._reader is not None:
            self._reader.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._reader
        await self._reap()

    def _spawn(self) -> None:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)
        with theirs, contextlib.ExitStack() as on_failure:
            on_failure.enter_context(ours)
            self._process = subprocess.Popen(  # noqa: S603  our own program, our own arguments
                [*self._command, str(theirs.fileno())],
                pass_fds=(theirs.fileno(), *self._files),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                cwd="/",
                env={},
                start_new_session=True,
            )
            on_failure.pop_all()
        restore_open_files(self._process.pid)
        self._socket = ours

    async def _reap(self) -> None:
        async with self._sending:
            with self._asking:
                if self._socket is not None:
                    self._socket.close()
                self._socket = None
        if self._process is not None:
            await asyncio.to_thread(self._process.wait)
        self._process = None

    async def _send(self, wish: _Wish) -> None:
        # A zygote that died meanwhile is replaced by the reader, which sends it again.
        async with self._sending:
            with contextlib.suppress(ConnectionError):
                if self._socket is not None and self._socket is not wish.sent_to:
                    wish.sent_to = self._socket
                    await asyncio.get_running_loop().sock_sendall(self._socket, wish.request)

    def _unanswered(self) -> list[_Wish]:
        with self._asking:
            return [wish for wish in self._waiting.values() if not wish.ready.done()]

    async def _read(self) -> None:
        loop = asyncio.get_running_loop()
        while not self.has_given_up:
            data = b""
            if self._socket is not None:
                with contextlib.suppress(ConnectionError):
                    data = await loop.sock_recv(self._socket, MESSAGE_BYTES)
            if data:
                self._on_message(json.loads(data))
            else:
                await self._replace()

    def _on_message(self, message: dict[str, Any]) -> None:
        self._deaths = 0
        wish = self._waiting.get(message["wish"])
        if wish is None or wish.ready.done():
            return
        if message["event"] == "failed":
            wish.ready.set_exception(StartRefused(message["detail"]))
        elif message["event"] == "declined":
            wish.ready.set_exception(Declined(message["detail"]))
        else:
            wish.ready.set_result(message["meta"])

    async def _replace(self) -> None:
        """Start another zygote; what was asked of the dead one is asked again.

        A shim that was forked for it all the same has taken its directory, so nothing starts twice.
        """
        await self._reap()
        self._deaths += 1
        if self._deaths >= _TRIES and self._is_optional:
            self.has_given_up = True
            for wish in self._unanswered():
                wish.ready.set_exception(Declined(_KEEPS_DYING))
            log.warning(
                "%s keeps crashing; using the Python shim (run supervisor) for all runs",
                self._command[0],
            )
            return
        log.warning("the process that starts scripts exited; restarting it")
        if self._deaths >= _TRIES:
            for wish in self._unanswered():
                wish.ready.set_exception(StartRefused(_KEEPS_DYING))
            await asyncio.sleep(_PAUSE_SECONDS)
        try:
            self._spawn()
        except OSError as error:  # counts as a death: the reader finds no socket and comes back
            log.warning("cannot restart the process that starts scripts: %s", error)
            return
        for wish in self._unanswered():
            if not wish.ready.done():  # called off while those before it were sent
                await self._send(wish)
