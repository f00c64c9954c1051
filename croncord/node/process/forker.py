"""Supervises a zygote process and has it fork shims."""

import asyncio
import contextlib
import itertools
import json
import logging
import socket
import subprocess
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from croncord.node.host.daemon_process import restore_open_files
from croncord.node.shim import MESSAGE_BYTES
from croncord.node.shim.rundir import StartRefused

log = logging.getLogger(__name__)

Meta = dict[str, Any]
"""A shim's metadata; see `croncord.node.shim.rundir`."""

_TRIES: Final = 3
"""How many times in a row a zygote may die without forking anything."""
_PAUSE_SECONDS: Final = 1.0
_KEEPS_DYING: Final = "the process that starts scripts keeps crashing"


class Declined(Exception):
    """Nothing was started, because this zygote's shim cannot handle the request."""


@dataclass
class _ForkRequest:
    request: bytes
    ready: asyncio.Future[Meta | None]
    sent_to: socket.socket | None = None


def _version_of(program: str) -> tuple[int, ...]:
    status = Path(program).stat()
    return status.st_ino, status.st_size, status.st_mtime_ns


class Forker:
    """The daemon's side of a zygote."""

    def __init__(
        self,
        command: Sequence[str],
        files: Sequence[int] = (),
        *,
        is_optional: bool = False,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """`command` starts the zygote; its socket descriptor is appended as the last argument.

        The zygote inherits the descriptors in `files`. An optional zygote is a program of this
        release. If it keeps crashing or was replaced, it is not restarted, and requests are declined.
        """
        self._loop = asyncio.get_running_loop()
        self._is_optional = is_optional
        self._is_stopped = False
        self.has_given_up = False
        self._command = command
        self._program = _version_of(command[0]) if is_optional else None
        self._files = files
        self._environment = environment or {}
        self._process: subprocess.Popen[bytes] | None = None
        self._socket: socket.socket | None = None
        self._numbers = itertools.count(1)
        self._waiting: dict[str, _ForkRequest] = {}
        self._reader: asyncio.Task[None] | None = None
        self._sending = asyncio.Lock()
        self._asking = threading.Lock()
        """Protects the socket and the pending requests while a thread is in `ask`."""
        self._deaths = 0

    @property
    def pid(self) -> int:
        """The zygote's PID; 0 if there is none."""
        return self._process.pid if self._process else 0

    def start(self) -> None:
        """Start the zygote, unless that was done. The first request does so too. Raises OSError."""
        if self._reader is None and not self._is_stopped:
            self._spawn()
            self._reader = self._loop.create_task(self._read())

    def ask(self, *fields: str) -> str:
        """Request a shim without waiting, from any thread; return the ID to pass to `answer`.

        The zygote defines the fields.
        """
        number = str(next(self._numbers))
        request = "".join(f"{field}\0" for field in (number, *fields))
        ready = self._loop.create_future()
        pending = _ForkRequest(request.encode(errors="surrogateescape"), ready)
        with (
            self._asking,
            contextlib.suppress(OSError),
        ):  # buffer full or zygote dead: `answer` sends it
            self._waiting[number] = pending
            if (zygote := self._socket) is not None:
                zygote.send(pending.request)
                pending.sent_to = zygote
        return number

    async def answer(self, number: str) -> Meta | None:
        """Return the shim's `meta` once it has started its script; None if the shim is gone.

        Raises StartRefused if no shim could be created and nothing was started, or Declined if
        another zygote must handle the request.
        """
        pending = self._waiting[number]
        try:
            if self.has_given_up and not pending.ready.done():
                raise Declined(_KEEPS_DYING)
            if pending.sent_to is None:
                self._start_for_request()
                await self._send(pending)
            return await pending.ready
        finally:
            del self._waiting[number]

    def _start_for_request(self) -> None:
        try:
            self.start()
        except OSError as error:
            raise StartRefused(f"cannot start the process that starts scripts: {error}") from None

    async def stop(self) -> None:
        """Stop the zygote. Shims and scripts keep running."""
        self._is_stopped = True
        if self._reader is not None:
            self._reader.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._reader
        await self._reap()

    def _spawn(self) -> None:
        if self._program is not None and self._program != _version_of(self._command[0]):
            raise OSError(f"{self._command[0]} was replaced after this node started")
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
                env=self._environment,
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

    async def _send(self, pending: _ForkRequest) -> None:
        # If the zygote has died, the reader replaces it and resends the request.
        async with self._sending:
            with contextlib.suppress(ConnectionError):
                if self._socket is not None and self._socket is not pending.sent_to:
                    pending.sent_to = self._socket
                    await asyncio.get_running_loop().sock_sendall(self._socket, pending.request)

    def _unanswered(self) -> list[_ForkRequest]:
        with self._asking:
            return [pending for pending in self._waiting.values() if not pending.ready.done()]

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
        pending = self._waiting.get(message["wish"])
        if pending is None or pending.ready.done():
            return
        if message["event"] == "failed":
            pending.ready.set_exception(StartRefused(message["detail"]))
        elif message["event"] == "declined":
            pending.ready.set_exception(Declined(message["detail"]))
        else:
            pending.ready.set_result(message["meta"])

    async def _replace(self) -> None:
        """Restart the zygote and resend the unanswered requests.

        A shim that the dead zygote did fork has already claimed its directory, so nothing starts
        twice.
        """
        await self._reap()
        self._deaths += 1
        if self._deaths >= _TRIES and self._is_optional:
            self.has_given_up = True
            for pending in self._unanswered():
                pending.ready.set_exception(Declined(_KEEPS_DYING))
            log.warning(
                "%s keeps crashing; using the Python shim (run supervisor) for all runs",
                self._command[0],
            )
            return
        log.warning("the process that starts scripts exited; restarting it")
        if self._deaths >= _TRIES:
            for pending in self._unanswered():
                pending.ready.set_exception(StartRefused(_KEEPS_DYING))
            await asyncio.sleep(_PAUSE_SECONDS)
        try:
            self._spawn()
        except OSError as error:  # counts as a crash: the reader finds no socket and retries
            log.warning("cannot restart the process that starts scripts: %s", error)
            return
        for pending in self._unanswered():
            if not pending.ready.done():  # it may have been cancelled while earlier ones were sent
                await self._send(pending)
