"""Reads a secret from the standard output of a program that the node's settings name.

Anything that the program prints may be secret, so it goes into no message and no file.
"""

import asyncio
import os
import signal
from asyncio.subprocess import DEVNULL, Process
from contextlib import closing, suppress
from typing import BinaryIO, Final

from croncord.domain.auth.secret_reference import CommandReference
from croncord.errors import StoreError
from croncord.text.os_errors import os_error_text

_PRIVATE_PREFIXES: Final = (
    "CRONCORD_",
    "CREDENTIALS_DIRECTORY",
    "NOTIFY_SOCKET",
    "WATCHDOG_",
    "JOURNAL_STREAM",
)
"""Variables with the daemon's own settings and credentials, and its link to systemd."""
_REAP_SECONDS: Final = 1.0
_HINT: Final = "To see its output, run it on that node as the daemon's user."


async def read_command(
    path: str, reference: CommandReference, seconds: float, bytes_max: int
) -> str:
    """Return the program's output without its final line ending. Raises StoreError."""
    subject = f"the command {reference.name}"
    try:
        async with asyncio.timeout(seconds):
            status, output = await _run(path, reference.argument, bytes_max + len(b"\r\n"))
    except TimeoutError:
        raise StoreError(
            f"{subject} did not finish within {seconds:g} s",
            hint="Check that it reaches its store, needs no input, and leaves no background "
            "process that keeps its standard output open.",
        ) from None
    except OSError as error:
        raise StoreError(
            f"{subject} cannot be started: {path}: {os_error_text(error)}",
            hint="Check the node's secret_command setting, and the file's mode and shebang line.",
        ) from None
    if status is None:
        raise StoreError(f"{subject} printed more than {bytes_max // 1024} KiB", hint=_HINT)
    if status != 0:
        how = f"exited with code {status}" if status > 0 else f"was killed by signal {-status}"
        raise StoreError(f"{subject} {how}", hint=_HINT)
    try:
        return output.removesuffix(b"\r\n" if output.endswith(b"\r\n") else b"\n").decode()
    except UnicodeDecodeError:
        raise StoreError(
            f"the output of {subject} is not valid UTF-8", hint="Print binary data as Base64."
        ) from None


async def _run(path: str, argument: str, bytes_max: int) -> tuple[int | None, bytes]:
    """Return the exit status and the output. The status is None if the output is too long."""
    # With asyncio's own pipe, `wait` would block for as long as any descendant keeps it open.
    read_end, write_end = os.pipe()
    with os.fdopen(read_end, "rb", buffering=0) as pipe:
        try:
            process = await asyncio.create_subprocess_exec(
                path,
                argument,
                stdin=DEVNULL,
                stdout=write_end,
                stderr=DEVNULL,
                env={k: v for k, v in os.environ.items() if not k.startswith(_PRIVATE_PREFIXES)},
                cwd="/",
                start_new_session=True,
            )
        finally:
            os.close(write_end)
        try:
            output = await _read_up_to(pipe, bytes_max + 1)
            return (None, b"") if len(output) > bytes_max else (await process.wait(), output)
        finally:
            await _kill_group(process)


async def _read_up_to(pipe: BinaryIO, size: int) -> bytes:
    reader = asyncio.StreamReader()
    transport, _ = await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), pipe
    )
    with closing(transport):
        try:
            return await reader.readexactly(size)
        except asyncio.IncompleteReadError as end:
            return end.partial


async def _kill_group(process: Process) -> None:
    """Kill what is left. A setuid program, or one that hangs in the kernel, must not block the run."""
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
    with suppress(TimeoutError):
        async with asyncio.timeout(_REAP_SECONDS):
            await process.wait()
