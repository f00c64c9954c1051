"""Git processes with low priority and a file size limit, which never outlive their caller."""

import os
import signal
import subprocess
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from typing import IO, Final

from croncord.clock.bounded_process import TooMuchOutput, run_bounded

Pipes = tuple[IO[bytes], IO[bytes]]

_GUARD: Final = "read -r _; kill -s KILL 0"
"""The group leader. Its input ends when the node's process does, even by SIGKILL."""
_LIMITED_GIT: Final = 'ulimit -c 0; ulimit -f "$0"; exec nice -n 10 git "$@"'
_ULIMIT_BLOCK_BYTES: Final = 512
_STDOUT_BYTES_MAX: Final = 32 * 2**20
_STDERR_BYTES_MAX: Final = 16 * 2**10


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
        process = subprocess.Popen(  # noqa: S603 - the shell does not interpret the arguments
            (*self._command, *arguments),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env=self._environment,
            cwd="/",
            process_group=self._guard.pid,
        )
        self._started.append(process)
        assert process.stdin
        assert process.stdout
        return process.stdin, process.stdout

    async def run(self, *arguments: str) -> bytes:
        """Return the output of a command. Raises CommandFailed."""
        try:
            status, output, errors = await run_bounded(
                (*self._command, *arguments),
                seconds=None,  # the caller has one timeout for all commands
                stdout_bytes_max=_STDOUT_BYTES_MAX,
                stderr_bytes_max=_STDERR_BYTES_MAX,
                env=self._environment,
                process_group=self._guard.pid,
            )
        except TooMuchOutput:
            raise CommandFailed(f"`git {arguments[0]}` printed too much output") from None
        if status:
            raise CommandFailed(errors.decode(errors="replace"))
        return output

    def _close(self) -> None:
        os.killpg(self._guard.pid, signal.SIGKILL)
        for process in (*self._started, self._guard):
            with suppress(BrokenPipeError), process:
                pass
