"""Runs a subprocess with a timeout and output limits."""

import asyncio
import os
import signal
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from subprocess import DEVNULL, PIPE
from typing import IO, Any, Final, NamedTuple

_REAP_SECONDS: Final = 1.0
_READ_BYTES: Final = 256 * 1024


class Finished(NamedTuple):
    status: int
    """The exit code, or the negated number of the signal that killed the process."""
    stdout: bytes
    stderr: bytes


class LimitReached(Exception):
    """The process was killed at a limit. `stdout` and `stderr` are incomplete."""

    def __init__(self, stdout: bytes, stderr: bytes) -> None:
        super().__init__()  # the output may be secret
        self.stdout = stdout
        self.stderr = stderr


class TimedOut(LimitReached):
    """Unlike TimeoutError, this is no OSError, which means that the process did not start."""


class TooMuchOutput(LimitReached):
    pass


async def run_bounded(
    command: Sequence[str],
    *,
    seconds: float | None,
    stdin: bytes | IO[bytes] = b"",
    stdout_bytes_max: int = 0,
    stderr_bytes_max: int = 0,
    stderr_file: IO[bytes] | None = None,
    env: Mapping[str, str] | None = None,
    pass_fds: Sequence[int] = (),
    process_group: int = 0,
    new_session: bool = False,
    kill_leftovers: bool = False,
    ids: Sequence[int] = (),
) -> Finished:
    """Run a command in `/` until it has exited and its captured streams have ended.

    A stream without a limit is discarded. Use `stderr_file` if a background process may keep that
    stream open. The command's process group, a new one by default, is killed at a limit and on
    cancellation, and with `kill_leftovers` also after a normal end. `new_session` keeps a program
    from prompting on the terminal. `ids` are those of an `Identity`. Raises LimitReached, and OSError
    if the command cannot start.
    """
    child = _Child({1: stdout_bytes_max, 2: stderr_bytes_max}, process_group)
    kills_group = True
    try:
        with ExitStack() as write_ends:
            streams: dict[str, Any] = {
                "stdin": PIPE if stdin and isinstance(stdin, bytes) else stdin or DEVNULL,
                "stdout": child.open_pipe(1, write_ends) or DEVNULL,
                "stderr": child.open_pipe(2, write_ends) or stderr_file or DEVNULL,
            }
            transport, _ = await asyncio.get_running_loop().subprocess_exec(
                lambda: child,
                *command,
                env=env,
                cwd="/",
                pass_fds=pass_fds,
                process_group=None if new_session else process_group,
                start_new_session=new_session,
                **_as_user(ids, streams),
            )
        if isinstance(pipe := transport.get_pipe_transport(0), asyncio.WriteTransport):
            assert isinstance(stdin, bytes)
            pipe.write(stdin)
            pipe.close()
        await asyncio.wait([child.result], timeout=seconds)
        if not child.result.done():
            raise TimedOut(*child.output())
        if (status := child.result.result()) is None:
            raise TooMuchOutput(*child.output())
        kills_group = kill_leftovers
        return Finished(status, *child.output())
    finally:
        await child.close(kills_group=kills_group)


def _as_user(ids: Sequence[int], streams: dict[str, Any]) -> dict[str, Any]:
    """Give the streams to the user, since only their owner can open them as /dev/stdout."""
    if not ids:
        return streams
    uid, gid, *groups = ids
    for stream in streams.values():
        if stream not in (PIPE, DEVNULL):
            os.fchown(stream.fileno(), uid, -1)
    return streams | {"user": uid, "group": gid, "extra_groups": groups}


class _Child(asyncio.SubprocessProtocol):
    """Collects the output. Unlike `Process.wait`, it sees an exit while a pipe is still open."""

    _transport: asyncio.SubprocessTransport

    def __init__(self, limits: Mapping[int, int], process_group: int) -> None:
        self._limits = limits
        self._process_group = process_group
        self._output = {it: bytearray() for it in limits}
        self._read_ends: dict[int, int] = {}
        self._exited = asyncio.Future[None]()
        self._has_started = False
        self.result = asyncio.Future[int | None]()
        """The exit status; None if the output is too long."""

    def open_pipe(self, fd: int, write_ends: ExitStack) -> IO[bytes] | None:
        """Return the child's end of a pipe for that stream; None if it is not captured."""
        if not self._limits[fd]:
            return None
        source, sink = os.pipe()
        self._read_ends[fd] = source
        os.set_blocking(source, False)
        asyncio.get_running_loop().add_reader(source, self._read, fd)
        return write_ends.enter_context(os.fdopen(sink, "wb", 0))

    def _read(self, fd: int) -> None:
        data = os.read(self._read_ends[fd], _READ_BYTES)
        if not data:
            self._close_pipe(fd)
            self._finish_if_complete()
        elif not self.result.done():
            self._output[fd] += data
            if len(self._output[fd]) > self._limits[fd]:
                self.result.set_result(None)

    def _close_pipe(self, fd: int) -> None:
        source = self._read_ends.pop(fd)
        asyncio.get_running_loop().remove_reader(source)
        os.close(source)

    def output(self) -> tuple[bytes, bytes]:
        return bytes(self._output[1]), bytes(self._output[2])

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.SubprocessTransport)
        self._transport = transport
        self._has_started = True
        if transport.is_closing():  # cancelled during the start: asyncio kills only the process
            self._kill_group()

    def process_exited(self) -> None:
        self._exited.set_result(None)
        self._finish_if_complete()

    def _finish_if_complete(self) -> None:
        if self._exited.done() and not self._read_ends and not self.result.done():
            self.result.set_result(self._transport.get_returncode())

    def _kill_group(self) -> None:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process_group or self._transport.get_pid(), signal.SIGKILL)

    async def close(self, *, kills_group: bool) -> None:
        """Wait only briefly: a setuid program, or one that hangs in the kernel, survives SIGKILL."""
        for fd in [*self._read_ends]:
            self._close_pipe(fd)
        if not self._has_started:
            return
        if kills_group:
            self._kill_group()
        try:
            if not self._exited.done():
                await asyncio.wait([self._exited], timeout=_REAP_SECONDS)
        finally:
            with suppress(PermissionError):
                self._transport.close()
