"""Git processes with low priority and a file size limit, which never outlive their caller."""

import asyncio
import os
import signal
import subprocess
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from typing import IO, Final

Pipes = tuple[IO[bytes], IO[bytes]]

_GUARD: Final = "read -r _; kill -s KILL 0"
"""The group leader. Its input ends when the node's process does, even by SIGKILL."""
_LIMITED_GIT: Final = 'ulimit -c 0; ulimit -f "$0"; exec nice -n 10 git "$@"'
_ULIMIT_BLOCK_BYTES: Final = 512
_OUTPUT_BYTES_MAX: Final = 32 * 2**20


class CommandFailed(Exception):
    """Git exited with an error. The message is its unmasked output, so it must not be shown."""


class GitProcesses:
    """A process group that is killed when `cleanup` closes."""

    def __init__(
        self, environment: Mapping[str, str], file_bytes_max: int, cleanup: ExitStack
    ) -> None:
        self._environment = environment
        self._command = ("/bin/sh", "-c", _LIMITED_GIT, str(file_bytes_max // _ULIMIT_BLOCK_BYTES))
        self._started: list[subprocess.Popen[bytes]] = []
        self._guard = subprocess.Popen(  # noqa: S603 - a constant
            ("/bin/sh", "-c", _GUARD), stdin=subprocess.PIPE, env={}, process_group=0
        )
        cleanup.callback(self._close)

    def start(self, *arguments: str) -> Pipes:
        """Start a command, and return its blocking input and output."""
        process = self._spawn(arguments, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert process.stdin
        assert process.stdout
        return process.stdin, process.stdout

    async def run(self, *arguments: str) -> bytes:
        """Return the output of a command. Raises CommandFailed."""
        process = self._spawn(arguments, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE)
        assert process.stdout
        assert process.stderr
        output, errors = await asyncio.gather(
            self._read(process.stdout, _OUTPUT_BYTES_MAX), self._read(process.stderr, 2**14)
        )
        if output is None or errors is None:
            raise CommandFailed(f"`git {arguments[0]}` printed too much output")
        if await asyncio.to_thread(process.wait):
            raise CommandFailed(errors.decode(errors="replace"))
        return output

    def _kill(self) -> None:
        os.killpg(self._guard.pid, signal.SIGKILL)

    def _spawn(
        self, arguments: tuple[str, ...], *, stdin: int, stderr: int
    ) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(  # noqa: S603 - the shell does not interpret the arguments
            (*self._command, *arguments),
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=stderr,
            env=self._environment,
            cwd="/",
            process_group=self._guard.pid,
        )
        self._started.append(process)
        return process

    async def _read(self, pipe: IO[bytes], bytes_max: int) -> bytes | None:
        """Return everything from the pipe. Above the limit, kill the group and return None."""
        reader = asyncio.StreamReader()
        transport, _ = await asyncio.get_running_loop().connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(reader), pipe
        )
        try:
            await reader.readexactly(bytes_max + 1)
        except asyncio.IncompleteReadError as end:
            return end.partial
        finally:
            transport.close()
        self._kill()
        return None

    def _close(self) -> None:
        self._kill()
        for process in (*self._started, self._guard):
            with suppress(BrokenPipeError), process:
                pass
